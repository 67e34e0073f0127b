//! Submits commands until the cluster commits one.

use littleraft::membership::ReplicaId;

use crate::clock::{MILLI, SECOND};
use crate::driver::{run_for, step};
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The time allowed for the other replicas to elect a leader, or for the replica with the last copy
/// of the data to detect the divergence.
pub(super) const TIMEOUT_NANOS: u64 = 20 * SECOND;
/// The deadline for the other replicas to commit a command.
const COMMIT_NANOS: u64 = 10 * SECOND;

/// Waits three seconds for earlier operations, and then checks that a command is committed within
/// twenty election timeouts. That period starts again whenever a lagging replica makes progress.
pub(crate) fn check_commits(
    world: &mut World<'_, impl Simulated>,
    healthy: &[u64],
    when: &str,
) -> Result<(), Violation> {
    run_for(world, 3 * SECOND)?;
    let before = world.clients.counts.applied;
    // Growing logs extend the wait, but they may grow forever without a commit.
    let deadline = world.now + 300 * SECOND;
    let mut since = world.now;
    let mut length = 0;
    // A raised timeout falls with the next leader, which must not shorten the wait in retrospect.
    let mut timeout = 0;
    while world.clients.counts.applied == before {
        let shortest = shortest_log(world, healthy);
        if shortest > length {
            since = world.now;
            length = shortest;
        }
        timeout = world.effective_timeout().max(timeout);
        if world.now > deadline.min(since + 20 * timeout) {
            // A membership change in progress may have changed the quorum.
            if !world.checks.can_make_progress(|id| healthy.contains(&id)) {
                return Ok(());
            }
            let text = format!("{when}, but {healthy:?} cannot commit");
            world.violate("liveness", text);
        }
        for &id in healthy {
            world.request_command(id);
        }
        run_for(world, 20 * MILLI)?;
    }
    Ok(())
}

fn shortest_log(world: &World<'_, impl Simulated>, healthy: &[u64]) -> u64 {
    let members = world.checks.members();
    let is_member = |id: &&u64| members.member(ReplicaId(**id)).is_some();
    let running = healthy.iter().filter(is_member);
    let running = running.filter_map(|id| world.hosts[id].running.as_ref());
    let durable = running.map(|replica| replica.raft().durable_index());
    durable.min().unwrap_or_default()
}

pub(super) fn commit_without(
    world: &mut World<'_, impl Simulated>,
    id: u64,
    others: &[u64],
) -> Result<(), Violation> {
    let before = world.clients.counts.applied;
    let until = world.now + COMMIT_NANOS;
    while world.clients.counts.applied == before {
        if world.now > until {
            let text = format!("{others:?} cannot commit without {id}");
            world.violate("liveness", text);
        }
        if world.clients.pending.is_empty() {
            let other = world.random.pick(others);
            world.send_request_to(other);
        }
        step(world)?;
    }
    Ok(())
}

/// Submits commands to these replicas until a command is applied. Returns `false` on timeout.
pub(super) fn commit_through(
    world: &mut World<'_, impl Simulated>,
    ids: &[u64],
) -> Result<bool, Violation> {
    let before = world.clients.counts.applied;
    let until = world.now + TIMEOUT_NANOS;
    while world.clients.counts.applied == before && world.now < until {
        for &id in ids {
            world.request_command(id);
        }
        run_for(world, 20 * MILLI)?;
    }
    Ok(world.clients.counts.applied > before)
}

/// Partitions the replicas in `lagging` and commits three commands on the leader. Returns the
/// resulting commit index of `last`, or `None` if the term changed or the commands were not
/// committed.
pub(super) fn commit_while_partitioned(
    world: &mut World<'_, impl Simulated>,
    lagging: &[u64],
    leader: u64,
    last: u64,
) -> Result<Option<u64>, Violation> {
    let (term, before) = term_and_committed(world, last);
    for id in lagging {
        world.inject_lasting_fault(*id, Fault::Isolated);
    }
    for _ in 0..3 {
        commit_through(world, &[leader])?;
    }
    let (later_term, committed) = term_and_committed(world, last);
    Ok((later_term == term && committed >= before + 3).then_some(committed))
}

fn term_and_committed(world: &World<'_, impl Simulated>, id: u64) -> (u64, u64) {
    let running = world.hosts[&id].running.as_ref();
    let progress = running.map(|replica| replica.progress());
    progress.map_or((0, 0), |progress| (progress.term, progress.committed))
}
