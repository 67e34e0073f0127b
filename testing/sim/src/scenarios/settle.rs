//! Waits until the cluster has recovered from all faults, and compares the states of its members.

use littleraft::membership::ReplicaId;
use littleraft::status::State;

use super::leader_tasks::finish_leader_tasks;
use crate::actors::operator::stop_unknown_peers;
use crate::clock::SECOND;
use crate::driver::{run_for, step};
use crate::fault::DataLoss;
use crate::host::running::Running;
use crate::operator::QUIET_NANOS;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The time that the cluster has to recover after all faults are repaired.
const RECOVERY_NANOS: u64 = 60 * SECOND;

/// Runs until all members are up and have applied the same entries, and no request is pending.
pub(super) fn settle(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let until = world.now + RECOVERY_NANOS;
    while let Some(reason) = unsettled_reason(world) {
        stop_unknown_peers(world);
        if world.now > until {
            world.violate(
                "liveness",
                format!("one minute after all faults were repaired, {reason}"),
            );
        }
        step(world)?;
    }
    Ok(())
}

/// Returns why the cluster has not recovered yet, or `None` if it has.
pub(super) fn unsettled_reason(world: &World<'_, impl Simulated>) -> Option<String> {
    if let Some(DataLoss::Lost(id) | DataLoss::Replaced(id)) = world.faults.data_loss {
        return Some(format!("replica {id} has not been removed or promoted yet"));
    }
    if let Some(DataLoss::Detected(id) | DataLoss::Repairing(id)) = world.faults.data_loss {
        let error = &world.hosts[&id].last_error;
        return Some(format!("replica {id} has not been repaired: {error}"));
    }
    if !world.clients.pending.is_empty() || !world.operator.changes.is_empty() {
        let operations = world.clients.pending.len();
        let changes = world.operator.changes.len();
        return Some(format!(
            "{operations} operations and {changes} membership changes are still pending"
        ));
    }
    if !world.operator.joins.is_empty() {
        return Some("a new replica is still waiting to join".into());
    }
    if let Some(id) = world.outdated_address() {
        return Some(format!("the address of replica {id} has not been updated"));
    }
    if !world.operator.transfers.is_empty() {
        return Some("a leadership transfer is still pending".into());
    }
    let is_down = |id: &u64| world.hosts[id].running.is_none();
    if let Some(id) = world.members().into_iter().find(is_down) {
        let error = &world.hosts[&id].last_error;
        return Some(format!("replica {id} is not running: {error}"));
    }
    let mut members = world.checks.members().members.iter();
    if let Some(member) = members.find(|member| member.replacement.is_some()) {
        return Some(format!("the replacement of replica {} has not ended", member.id));
    }
    let all: Vec<_> =
        world.members_running().map(|replica| (replica.progress(), replica.applied())).collect();
    let Some((leader, _)) = all.iter().find(|(progress, _)| progress.state == State::Leader) else {
        return Some("there is no leader".into());
    };
    let is_witness = |id| world.hosts[&id].setup.is_witness;
    if world.leader().is_some_and(is_witness) {
        return Some("a witness has not transferred leadership yet".into());
    }
    if let Some(id) = preferred_voter(world) {
        return Some(format!("replica {id} has a higher priority than the leader"));
    }
    let last = leader.last;
    let term = leader.term;
    let (progress, applied) =
        all.iter().find(|(progress, applied)| *applied != last || progress.term != term)?;
    Some(format!("a replica has applied only {applied} of {last} entries: {progress:?}"))
}

/// Returns a voter with a higher priority than the leader's.
pub(super) fn preferred_voter(world: &World<'_, impl Simulated>) -> Option<ReplicaId> {
    let leader = world.hosts[&world.leader()?].running.as_ref()?.raft();
    let members = leader.membership();
    let ours = members.member(leader.config().id.replica)?.priority;
    let mut others = members.members.iter();
    let better =
        others.find(|member| member.priority > ours && members.may_lead(member.member_id()));
    better.map(|member| member.id)
}

/// Returns the leader if all members are full voters, and the cluster can lose any one of them.
pub(super) fn leader_of_full_voters(
    world: &mut World<'_, impl Simulated>,
) -> Result<Option<u64>, Violation> {
    run_for(world, (world.operator.last_change + QUIET_NANOS).saturating_sub(world.now))?;
    let is_expendable = |id: &u64| world.can_tolerate_loss(*id) && world.may_lead(*id);
    // The leader has no contact yet with a replica that has just restarted.
    let reaches_all = |id: &u64| {
        let followers =
            world.hosts[id].running.iter().flat_map(|running| running.raft().followers());
        followers.count() + 1 == world.members().len()
    };
    let leader = world.leader().filter(is_expendable).filter(reaches_all);
    Ok(leader.filter(|_| world.members().iter().all(is_expendable)))
}

/// Waits for all remaining work, and checks the clients' history and the members' states.
pub(crate) fn check_final_state(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    settle(world)?;
    finish_leader_tasks(world)?;
    settle(world)?;
    let applied = world.members_running().map(|running| running.applied());
    world.clients.check(applied.min().unwrap_or(0));
    check_digests(world);
    Ok(())
}

/// Checks that all members have the same digest.
fn check_digests(world: &World<'_, impl Simulated>) {
    let machines = world.members_running().filter_map(Running::machine);
    let digests: Vec<_> = machines.filter_map(|machine| machine.digest()).collect();
    if digests.iter().any(|digest| *digest != digests[0]) {
        let text =
            format!("all members applied the same entries, but their digests differ: {digests:x?}");
        world.violate("state machine safety", text);
    }
}
