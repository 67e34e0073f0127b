//! Generates the load, and checks that each error of a proposal reports its real cause.

use std::time::Duration;

use littleraft::error::{ProposeError, Unavailable, UnknownCause};
use littleraft::membership::ReplicaId;

use super::commit_watch::is_commit_overdue;
use crate::clients::Operation;
use crate::clients::reads::Read;
use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::state_machine::Simulated;
use crate::volumes::Disks;
use crate::world::World;

/// The allowance for message and disk latency.
const SLACK_NANOS: u64 = 100 * MILLI;

pub(crate) fn send_request(world: &mut World<'_, impl Simulated>) {
    if !world.faults.are_active {
        return;
    }
    let ids: Vec<u64> = world.running().filter(|id| world.serves_clients(*id)).collect();
    if !ids.is_empty() {
        let id = world.random.pick(&ids);
        if is_commit_overdue(world) {
            let leader = world.leader().filter(|leader| ids.contains(leader));
            world.request_command(leader.unwrap_or(id));
        } else if world.random.chance_permille(50) {
            read_stale(world, id);
        } else {
            world.send_request_to(id);
        }
    }
    if let Some(id) = world.joiners().last().filter(|id| world.submission(*id).is_some())
        && world.random.chance_permille(100)
    {
        world.reach("request submitted to a joining replica");
        world.request_command(id);
    }
    let interval_max = world.disks.as_ref().map_or(40 * MILLI, Disks::request_interval_max);
    let after = world.random.between(MILLI, interval_max);
    world.enqueue(after, SimEvent::Request);
}

/// Reads the local state, and checks that the replica does not understate its staleness.
fn read_stale(world: &mut World<'_, impl Simulated>, id: u64) {
    // A new leader counts its election as contact with the cluster, but a slow disk may have
    // delayed the election until well after the votes arrived.
    let campaign = 2 * world.election_nanos();
    let Some(host) = world.hosts.get_mut(&id) else {
        return;
    };
    let Some(running) = &mut host.running else {
        return;
    };
    let min_index = running.applied();
    let contact = running.progress().contact;
    let is_alone = running.membership().voters().eq([ReplicaId(id)]);
    let received_at = host.clock.read(host.received_at);
    if contact > received_at + campaign + SLACK_NANOS && !is_alone {
        let excess_millis = (contact - received_at) / MILLI;
        let text = format!(
            "replica {id} reported a contact time {excess_millis} ms after the last message \
                 that it received"
        );
        world.violate("stale reads", text);
    }
    if let Some(pending) = world.with_replica(id, |_, replica| replica.read_stale(|_| ())) {
        let read = Read::Stale(min_index, pending);
        world.clients.pending.push(Operation::Read(read));
    }
}

/// Checks that each proposal error reports its real cause.
pub(crate) fn check_errors(world: &mut World<'_, impl Simulated>) {
    use Unavailable::{
        ApplyPaused, Busy, DiskFull, Diverged, Joining, NoLeader, Rejected, Repairing,
    };
    for (submitted, error) in std::mem::take(&mut world.clients.errors) {
        // Any error is acceptable if the replica has stopped since the command was submitted.
        let Some(now) = world
            .submission(submitted.incarnation.id)
            .filter(|now| now.incarnation == submitted.incarnation)
        else {
            continue;
        };
        let elapsed = Duration::from_nanos(now.at - submitted.at);
        let is_late = elapsed >= submitted.timeout;
        let is_justified = match error {
            ProposeError::Unknown(UnknownCause::Timeout) => is_late,
            ProposeError::Unknown(UnknownCause::Snapshot) => now.installs > submitted.installs,
            ProposeError::Unavailable(ApplyPaused) => {
                world.environment.apply_errors > 0 || world.ledger.lock().has_divergence
            }
            ProposeError::Unavailable(Diverged(_))
            | ProposeError::Unknown(UnknownCause::Diverged) => world.ledger.lock().has_divergence,
            ProposeError::Unavailable(NoLeader | Rejected(_) | Joining(_)) => is_late,
            ProposeError::TermMismatch { wanted, current, .. } => {
                submitted.required_term == Some(wanted) && current != wanted
            }
            ProposeError::Unavailable(DiskFull) => world.faults.allows(Fault::FullDisk),
            // Any state machine is slow at times, but a command first waits for its backlog.
            ProposeError::Unavailable(Busy) => {
                world.environment.has_low_uncommitted_limit() || elapsed >= submitted.timeout / 3
            }
            ProposeError::Unavailable(Repairing) => is_late && world.faults.data_loss.is_some(),
            // Simulated commands are never too large.
            _ => false,
        };
        if !is_justified {
            let invariant = match error {
                ProposeError::Unknown(_) => "causes of unknown outcomes",
                _ => "causes of rejections",
            };
            world.violate(
                invariant,
                format!(
                    "{} returned \"{error}\", but the condition that this error reports did \
                     not occur",
                    submitted.incarnation
                ),
            );
        }
    }
}
