//! Unrecoverable data loss: a majority is wiped, or members are restored from outdated backups.
//! Acknowledged writes may be lost, so these scenarios run last and disable the usual checks.
//!
//! One replica, called the *last copy*, still has all the data. It must keep that data, stop
//! serving requests once it detects that the other replicas have diverged, and report the cause.

use littleraft::membership::ReplicaId;
use littleraft_testing::internal::disk::SimDisk;

use super::commits::{TIMEOUT_NANOS, commit_through, commit_while_partitioned};
use super::restored_member;
use crate::checks::LogImage;
use crate::clock::{MILLI, SECOND};
use crate::driver::{run_for, run_until};
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The time for which wiped members are observed.
const OBSERVED_NANOS: u64 = 5 * SECOND;

/// In some runs, makes so many replicas lose data that only one complete copy remains.
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let kinds = world.faults.allowed_among(&[Fault::OlderCopy, Fault::WipedMajority]);
    let mut voters = world.members();
    let all_are_full = voters.iter().all(|id| !world.hosts[id].setup.is_witness);
    voters.retain(|id| world.can_tolerate_loss(*id) && votes(world, *id));
    if kinds.is_empty() || voters.len() < 3 || !all_are_full {
        return Ok(());
    }
    match world.random.pick(&kinds) {
        Fault::OlderCopy if world.members().len() == 3 && world.random.chance_permille(500) => {
            let leader = world.leader();
            let (first, others): (Vec<u64>, Vec<u64>) =
                voters.into_iter().partition(|id| Some(*id) == leader);
            let all = [first, world.shuffle(others)].concat();
            all.try_into().map_or(Ok(()), |all| restored_member::run(world, all))
        }
        Fault::OlderCopy => restore_older_copies(world, voters),
        _ => wipe_majority(world, voters),
    }
}

fn votes(world: &World<'_, impl Simulated>, id: u64) -> bool {
    let running = world.hosts[&id].running.as_ref();
    running.is_some_and(|replica| replica.membership().is_voter(ReplicaId(id)))
}

/// Returns whether a replica's log on disk is current. Just after it has received a snapshot, the
/// disk may still have uncommitted entries, which a restart rightly discards.
fn is_synced(world: &World<'_, impl Simulated>, id: u64) -> bool {
    let host = &world.hosts[&id];
    let running = host.running.as_ref();
    running.is_some_and(|replica| replica.raft().last() == host.durable.log().last())
}

/// Restores members from outdated backups. With three members, their roles are:
///
/// ```text
///   1   restored from an old backup     elects a leader together with 2
///   2   was partitioned, and is lagging
///   3   has all data                    restarts after the election
/// ```
fn restore_older_copies(
    world: &mut World<'_, impl Simulated>,
    voters: Vec<u64>,
) -> Result<(), Violation> {
    let Some(leader) = world.leader().filter(|id| voters.contains(id)) else {
        return Ok(());
    };
    let mut others = world.shuffle(voters);
    others.retain(|id| *id != leader);
    let lagging = others.split_off(others.len().div_ceil(2));
    let mut restored = world.shuffle([others, vec![leader]].concat());
    let last = restored.pop().expect("list should contain the leader");

    let disks = restored.iter().map(|id| world.hosts[id].disk.copy());
    let copies: Vec<SimDisk> = disks.collect();
    if commit_while_partitioned(world, &lagging, leader, last)?.is_none() {
        return Ok(());
    }

    world.log_event(format!(
        "{restored:?} are restored from outdated backups, and {last} has all data"
    ));
    let original = begin_last_copy(world, last);
    for (id, copy) in restored.iter().zip(copies) {
        world.replace_disk(*id, copy);
    }
    let others = [restored, lagging].concat();
    for &id in &others {
        world.start(id);
    }
    if !commit_through(world, &others)? {
        return Ok(());
    }
    world.start(last);
    let until = world.now + TIMEOUT_NANOS;
    while world.hosts[&last].process.is_some() && world.now < until {
        run_for(world, 20 * MILLI)?;
    }
    check_cause(world, last)?;
    // The cause must persist across a restart.
    world.start(last);
    check_cause(world, last)?;
    world.reach(Fault::OlderCopy.name());
    check_preserved(world, last, &original)
}

/// Checks that wiped initial members do not bootstrap the cluster again while another initial
/// member has not been wiped, even if that member is down.
fn wipe_majority(world: &mut World<'_, impl Simulated>, voters: Vec<u64>) -> Result<(), Violation> {
    let majority = voters.len() / 2 + 1;
    let mut wiped = world.shuffle(voters);
    let last = wiped.pop().expect("there should be at least three voters");
    let initial = world.initial_members.len();
    wiped.retain(|id| *id <= initial as u64);
    wiped.truncate(majority);
    if wiped.len() < majority || wiped.len() == initial {
        return Ok(());
    }
    if !run_until(world, |world| is_synced(world, last))? {
        return Ok(());
    }
    world.log_event(format!("{wiped:?} are wiped, and {last} has all data"));
    let original = begin_last_copy(world, last);
    for id in &wiped {
        world.replace_disk(*id, SimDisk::default());
    }
    for id in world.host_ids() {
        if id != last {
            world.start(id);
        }
    }
    let delay = world.random.pick(&[0, SECOND, OBSERVED_NANOS]);
    run_for(world, delay)?;
    world.start(last);
    let until = world.now + OBSERVED_NANOS;
    while world.now < until {
        run_for(world, 20 * MILLI)?;
        let initial_member = wiped.iter().find(|id| world.claims_leadership(**id));
        world.ensure(initial_member.is_none(), "single bootstrap", || {
            format!("wiped replica {initial_member:?} became leader although {last} has all data")
        })?;
    }
    world.reach(Fault::WipedMajority.name());
    check_preserved(world, last, &original)
}

/// Stops all replicas and disables the usual checks. Returns the log of replica `last`, which
/// that replica must preserve.
fn begin_last_copy(world: &mut World<'_, impl Simulated>, last: u64) -> LogImage {
    world.ledger.lock().is_closed = true;
    for id in world.host_ids() {
        world.crash(id);
        world.hosts[&id].disk.restart_process();
    }
    world.network.cut.clear();
    world.queue.cancel(|event| matches!(event, SimEvent::Start(_)));
    world.hosts[&last].durable.log().clone()
}

/// Checks that replica `last` has stopped, and that its error reports that the other replicas
/// have lost entries.
fn check_cause(world: &World<'_, impl Simulated>, last: u64) -> Result<(), Violation> {
    let host = &world.hosts[&last];
    let names_cause = host.last_error.contains("have lost committed entries");
    world.ensure(host.running.is_none() && names_cause, "last copy stops", || {
        let error = &host.last_error;
        format!(
            "the other replicas lost entries that {last} has, but the last error of \
                 {last} is {error:?}"
        )
    })
}

fn check_preserved(
    world: &World<'_, impl Simulated>,
    last: u64,
    original: &LogImage,
) -> Result<(), Violation> {
    let now = world.hosts[&last].durable.log().clone();
    world.ensure(now.continues(original), "last copy preserved", || {
        format!("{last} had all data ({original}), but now has {now}")
    })
}
