//! Scenario: a leader steps down while it is reading uncommitted entries from its log. A new leader
//! overwrites those entries, and the original leader is then re-elected before its read completes.
//! The re-elected leader must not send the stale entries that it has read.

use littleraft::membership::ReplicaId;

use super::commits::commit_through;
use crate::driver::{run_for, run_until};
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// Runs the scenario on a settled cluster. Random faults almost never produce this sequence.
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let is_allowed = world.faults.allows(Fault::LateRead) && !world.may_lose_contact();
    let can_tolerate_loss = |leader: &u64| world.checks.can_make_progress(|other| other != *leader);
    let Some(leader) = world.leader().filter(can_tolerate_loss) else {
        return Ok(());
    };
    if !is_allowed || !world.environment.has_no_cache() {
        return Ok(());
    }
    let mut others = world.members();
    others.retain(|id| *id != leader);
    world.log_event(format!("{leader} will step down during a log read"));
    if read_uncommitted(world, leader, &others)?
        && let Some(successor) = replace_entries(world, leader, &others)?
    {
        lead_again(world, leader, successor)?;
    }
    world.end_all_faults();
    Ok(())
}

/// Makes the leader start a disk read of entries that no other replica has, and returns `true`
/// on success. The leader is restarted first, because it would otherwise still have the
/// uncommitted entries in memory and would not read them from disk.
fn read_uncommitted(
    world: &mut World<'_, impl Simulated>,
    leader: u64,
    others: &[u64],
) -> Result<bool, Violation> {
    for id in others.iter().chain([&leader]) {
        world.inject_lasting_fault(*id, Fault::Isolated);
    }
    // Append the entries in several writes. At startup, the entries of the last write are
    // always loaded into memory, so only the entries of earlier writes have to be read from
    // disk.
    for _ in 0..3 {
        world.request_command(leader);
        run_for(world, world.election_nanos() / 6)?;
    }
    world.inject_lasting_fault(leader, Fault::Kill);
    let host = world.hosts.get_mut(&leader).expect("leader should exist");
    host.setup.tail_bytes = 0;
    world.start(leader);
    world.delay_reads(leader, true);
    // The other replicas cannot reach each other, so only this replica can be elected.
    world.network.reconnect(leader);
    let is_leader = run_until(world, |world| world.claims_leadership(leader))?;
    run_for(world, world.election_nanos() / 2)?;
    Ok(is_leader)
}

/// Waits for a successor to be elected and to overwrite the old leader's uncommitted entries.
/// One follower is partitioned before it receives the new entries. Returns the successor if all
/// steps succeeded.
fn replace_entries(
    world: &mut World<'_, impl Simulated>,
    leader: u64,
    others: &[u64],
) -> Result<Option<u64>, Violation> {
    world.network.cut.clear();
    world.inject_lasting_fault(leader, Fault::Isolated);
    let successor = |world: &World<'_, _>| world.leader().filter(|id| *id != leader);
    run_until(world, |world| successor(world).is_some())?;
    let Some(successor) = successor(world) else {
        return Ok(None);
    };
    let can_tolerate_loss =
        |id: &&u64| **id != successor && world.checks.can_make_progress(|other| other != **id);
    let Some(&lagging) = others.iter().find(can_tolerate_loss) else {
        return Ok(None);
    };
    world.network.cut.clear();
    world.inject_lasting_fault(lagging, Fault::Isolated);
    world.drop_partitioned_messages();
    Ok(commit_through(world, &[leader])?.then_some(successor))
}

/// Transfers leadership back to the original leader, which then reads the same log indexes
/// again to send them to the partitioned follower.
fn lead_again(
    world: &mut World<'_, impl Simulated>,
    leader: u64,
    successor: u64,
) -> Result<(), Violation> {
    world.delay_reads(leader, false);
    world.request_transfer(successor, Some(ReplicaId(leader)));
    run_until(world, |world| world.operator.transfers.is_empty())?;
    Ok(())
}
