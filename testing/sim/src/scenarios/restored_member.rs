//! Scenario: a member is restored from an outdated backup, and the leader notifies the member that
//! the member's log is missing entries. The member must persist this information, because later
//! leaders have no record of the loss.

use littleraft::membership::ReplicaId;

use super::commits::commit_while_partitioned;
use crate::clock::{MILLI, SECOND};
use crate::driver::{run_for, run_until};
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The roles of the three members:
///
/// ```text
///   first    has all data, is re-elected after a restart, and then fails
///   second   was partitioned, and is lagging
///   third    restored from a backup, and notified of its loss before the restart
/// ```
///
/// In the end, the second and third replicas form a majority, but neither may become the leader,
/// because both are missing committed entries.
pub(super) fn run(
    world: &mut World<'_, impl Simulated>,
    [first, second, third]: [u64; 3],
) -> Result<(), Violation> {
    let copy = world.hosts[&third].disk.copy();
    let Some(committed) = commit_while_partitioned(world, &[second], first, first)? else {
        return Ok(());
    };
    world.log_event(format!(
        "{third} is restored from an outdated backup, and {second} is partitioned"
    ));
    // Restoring a backup violates the assumptions of the usual checks.
    world.ledger.lock().is_closed = true;
    world.inject_lasting_fault(third, Fault::Kill);
    world.replace_disk(third, copy);
    world.start(third);
    let is_notified = |world: &World<'_, _>| world.hosts[&third].durable.log().has_lost();
    if !run_until(world, is_notified)? {
        return Ok(());
    }
    drop_messages_from(world, first);
    world.start(first);
    let is_in_contact = |world: &World<'_, _>| {
        let third = world.hosts[&third].running.as_ref();
        let leader = third.and_then(|replica| replica.progress().leader);
        leader == Some(ReplicaId(first)) && world.claims_leadership(first)
    };
    let has_leader = run_until(world, is_in_contact)?;
    drop_messages_from(world, first);
    let running = world.hosts[&third].running.as_ref();
    let has_all = running.is_none_or(|replica| replica.progress().last >= committed);
    if !has_leader || has_all {
        return Ok(());
    }
    world.end_faults(second);
    let until = world.now + 5 * SECOND;
    while world.now < until {
        run_for(world, 20 * MILLI)?;
        let elected = [second, third].into_iter().find(|id| world.claims_leadership(*id));
        world.ensure(elected.is_none(), "data loss tracking", || {
            format!("{elected:?} became leader, but only {first} has all committed entries")
        })?;
    }
    world.reach("data loss remembered under the next leader");
    Ok(())
}

/// Kills a replica and drops its in-flight messages. Otherwise, those messages could deliver
/// the missing entries to the restored member.
fn drop_messages_from(world: &mut World<'_, impl Simulated>, id: u64) {
    world.inject_lasting_fault(id, Fault::Kill);
    let is_from_replica = |event: &SimEvent| match event {
        SimEvent::Arrive(_, message) => message.from.replica.0 == id,
        _ => false,
    };
    world.queue.cancel(is_from_replica);
}
