//! Checks that the cluster makes progress as long as a majority is healthy, regardless of the other
//! replicas.

use std::collections::BTreeSet;

use super::commits::check_commits;
use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// Repairs only part of the cluster, and checks that the repaired replicas can commit entries
/// on their own, even if the remaining replicas have additional entries.
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    // Skip the check if the majority might depend on a replica that has lost its data, or on a
    // replica that is needed for address discovery.
    if world.faults.data_loss.is_some() || world.may_lose_contact() {
        return Ok(());
    }
    let lasting = [Fault::Pause, Fault::HungDisk, Fault::Kill, Fault::Isolated];
    let kinds = world.faults.allowed_among(&lasting);
    if kinds.is_empty() {
        return Ok(());
    }
    let faulty = generate_faulty(world);
    world.end_all_faults();
    world.log_event(format!("except for {faulty:?}"));
    for id in &faulty {
        let kind = world.random.pick(&kinds);
        world.inject_lasting_fault(*id, kind);
    }
    // Sometimes restart all healthy replicas, so that none of them starts with a known leader.
    let restarts = world.random.chance_permille(400);
    let mut healthy = world.host_ids();
    healthy.retain(|id| !faulty.contains(id));
    if restarts {
        for &id in &healthy {
            world.cut_power(id);
            world.enqueue(MILLI, SimEvent::Start(id));
        }
    }
    check_commits(world, &healthy, "a majority was repaired")
}

/// Picks the replicas that stay faulty, such that the rest can still make progress.
fn generate_faulty(world: &mut World<'_, impl Simulated>) -> BTreeSet<u64> {
    let mut ids = world.host_ids();
    let offset = world.random.below(ids.len() as u64) as usize;
    ids.rotate_left(offset);
    let max_count = world.random.between(0, ids.len() as u64) as usize;
    let mut faulty = BTreeSet::new();
    for id in ids.into_iter().take(max_count) {
        faulty.insert(id);
        if !world.checks.can_make_progress(|id| !faulty.contains(&id)) {
            faulty.remove(&id);
        }
    }
    faulty
}
