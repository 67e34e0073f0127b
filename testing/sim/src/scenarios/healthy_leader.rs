//! Checks that a healthy leader keeps its leadership when any one other replica fails, even if the
//! cluster is idle.

use crate::driver::run_for;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// Takes one follower of a settled cluster offline for several election timeouts, and then
/// brings it back online. The leader must not change.
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let Some(leader) = world.leader() else {
        return Ok(());
    };
    let kinds = world.faults.allowed_among(&[
        Fault::Pause,
        Fault::HungDisk,
        Fault::Kill,
        Fault::Isolated,
        Fault::OneWay,
    ]);
    let mut candidates = world.members();
    candidates.retain(|id| *id != leader && world.checks.can_make_progress(|other| other != *id));
    let mut offline = None;
    if !kinds.is_empty() && !candidates.is_empty() {
        let id = world.random.pick(&candidates);
        let kind = world.random.pick(&kinds);
        world.log_event(format!("{kind:?} at {id} while {leader} is leader"));
        world.inject_lasting_fault(id, kind);
        offline = Some(id);
    }
    check_leader_stays(world, leader)?;
    if let Some(id) = offline {
        world.end_faults(id);
        world.start(id);
        world.reach("follower returned without disrupting the leader");
    }
    check_leader_stays(world, leader)
}

/// Checks that this replica remains the leader for several election timeouts.
fn check_leader_stays(world: &mut World<'_, impl Simulated>, leader: u64) -> Result<(), Violation> {
    let term = world.leaders.keys().last().copied();
    let timeouts = world.random.between(1, 10);
    run_for(world, timeouts * world.election_nanos())?;
    let is_stable = world.leader() == Some(leader) && world.leaders.keys().last().copied() == term;
    if !is_stable {
        let text = format!("replica {leader} lost the leadership of a settled cluster");
        world.violate("leader stability", text);
    }
    world.check()
}
