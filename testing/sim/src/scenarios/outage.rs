//! Checks that no timer fires during the wait after an outage, whoever leads.

use littleraft_core::ReplicaId;

use crate::clock::{MILLI, SECOND};
use crate::driver::run_for;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The part of the wait that is checked. The outage is longer, because the replicas notice it late,
/// and because their clocks drift.
const WAIT: u64 = 4 * SECOND;

/// Partitions all members from each other. One of them restarts after the outage, so that it has
/// not seen it, and then becomes the leader.
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let members = world.members();
    let is_dispensable =
        |id: &u64| world.may_lead(*id) && world.checks.can_make_progress(|other| other != *id);
    let Some(late) = members.iter().copied().find(is_dispensable) else {
        return Ok(());
    };
    let is_allowed = world.faults.allows(Fault::Isolated) && world.faults.allows(Fault::Kill);
    if !is_allowed || !world.random.chance_permille(400) {
        return Ok(());
    }
    world.log_event(format!("all members are partitioned, and {late} returns late"));
    members.iter().for_each(|id| world.inject_lasting_fault(*id, Fault::Isolated));
    world.inject_lasting_fault(late, Fault::Kill);
    run_for(world, WAIT * 5 / 4 + 4 * world.effective_timeout())?;

    let last = Some(world.checks.longest_log());
    members.iter().for_each(|id| world.end_faults(*id));
    let until = world.now + WAIT;
    while world.now < until {
        if let Some(leader) = world.leader() {
            world.request_command(leader);
            move_leadership(world, leader, late);
        }
        run_for(world, 100 * MILLI)?;
        let fired = world.ledger.lock().last_timer();
        world.ensure(fired <= last, "timers", || {
            format!("a timer fired at {fired:?}, during the wait after an outage")
        })?;
    }
    world.start(late);
    world.check()
}

fn move_leadership(world: &mut World<'_, impl Simulated>, leader: u64, late: u64) {
    if leader == late {
        world.reach("late member leads after an outage");
    } else if world.hosts[&late].running.is_none() {
        world.start(late);
    } else if world.operator.transfers.is_empty() {
        world.request_transfer(leader, Some(ReplicaId(late)));
    }
}
