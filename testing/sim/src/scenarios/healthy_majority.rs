//! Checks that the cluster makes progress as long as a majority is healthy, regardless of the other
//! replicas.

use std::collections::BTreeSet;

use super::commits::commit_again;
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
    let kinds = [Fault::Pause, Fault::HungDisk, Fault::Kill, Fault::Isolated];
    let kinds = kinds
        .into_iter()
        .filter(|fault| world.faults.allows(*fault));
    let kinds: Vec<Fault> = kinds.collect();
    if kinds.is_empty() {
        return Ok(());
    }
    let broken = generate_broken(world);
    world.end_all_faults();
    world.log_event(format!("except for {broken:?}"));
    for id in &broken {
        let kind = world.random.pick(&kinds);
        world.inject_lasting_fault(*id, kind);
    }
    // Sometimes restart all replicas, so that none of them starts with a known leader.
    let restarts = world.random.chance(400);
    let healthy: Vec<u64> = world.hosts.keys().copied().collect();
    let healthy: Vec<u64> = healthy
        .into_iter()
        .filter(|id| !broken.contains(id))
        .collect();
    for id in healthy.iter().filter(|_| restarts) {
        world.cut_power(*id);
        world.enqueue(MILLI, SimEvent::Start(*id));
    }
    commit_again(world, &healthy, "a majority was repaired")
}

/// Picks the replicas that stay faulty, such that the rest can still make progress.
fn generate_broken(world: &mut World<'_, impl Simulated>) -> BTreeSet<u64> {
    let mut ids: Vec<u64> = world.hosts.keys().copied().collect();
    let begin = world.random.below(ids.len() as u64) as usize;
    ids.rotate_left(begin);
    let most = world.random.between(0, ids.len() as u64) as usize;
    let mut broken = BTreeSet::new();
    for id in ids.into_iter().take(most) {
        broken.insert(id);
        if !world.checks.are_enough(|id| !broken.contains(&id)) {
            broken.remove(&id);
        }
    }
    broken
}
