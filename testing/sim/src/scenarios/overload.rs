//! Scenario: the cluster stays available under steady writes, with slow workers and short silences.
//! A replaced member must get its vote, and a light client must be served despite a heavy one.

use std::time::Duration;

use littleraft::Pending;
use littleraft::error::ProposeError;
use littleraft::internal::Work;
use littleraft::request::{Applied, ProposeOptions};

use super::promotion::{has_vote, is_replaceable, restart_with_high_limits};
use super::settle::leader_of_full_voters;
use crate::clock::{MILLI, SECOND};
use crate::driver::run_for;
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The interval between two of the steady writes.
const WRITE_INTERVAL: u64 = 200 * MILLI;
/// The number of steady writes between two silences.
const WRITES_PER_SILENCE: u64 = 25;
/// The time that a replacement may take in addition to writing and staging one snapshot.
const REPLACEMENT_SLACK: u64 = 60 * SECOND;
/// The heavy client's burst, which takes 15 seconds to apply.
const BURST_COMMANDS: u64 = 300;
const SLOW_APPLY: u64 = 50 * MILLI;
const HEAVY_TIMEOUT: Duration = Duration::from_secs(60);
const LIGHT_TIMEOUT: Duration = Duration::from_secs(5);

type Write<R> = Pending<Applied<R>, ProposeError>;

pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    if !world.faults.allows(Fault::Overload) || world.faults.data_loss.is_some() {
        return Ok(());
    }
    world.environment = world.environment.with_room_for_bursts();
    for id in world.members() {
        world.host(id).setup.config.retained_bytes = Some(64 << 20);
    }
    restart_with_high_limits(world)?;
    let Some(leader) = leader_of_full_voters(world)? else {
        return Ok(());
    };
    let Some(follower) = world.other_member(leader) else {
        return Ok(());
    };
    world.reach(Fault::Overload.name());
    if world.random.chance_permille(500) && is_replaceable(world, follower) {
        replace_member(world, leader, follower)
    } else {
        serve_light_client(world, leader, follower)
    }
}

fn replace_member(
    world: &mut World<'_, impl Simulated>,
    leader: u64,
    lost: u64,
) -> Result<(), Violation> {
    // A minute is longer than any timeout of a transfer.
    let [write, stage] = [(); 2].map(|()| world.random.pick(&[1, 10, 70]) * SECOND);
    let snapshots = [(Work::WriteSnapshot, write), (Work::StageSnapshot, stage)];
    slow_down(world, &[[(Work::Apply, MILLI), (Work::Commit, 10 * MILLI)], snapshots].concat());
    world.wipe_volume(lost);
    // The leader may have to finish one snapshot before it writes the one that it sends.
    let deadline = world.now + 2 * write + stage + REPLACEMENT_SLACK;
    while !has_vote(world, lost) {
        world.ensure(world.now < deadline, "liveness under load", || {
            format!("the replacement of {lost} has not become a voter")
        })?;
        write_steadily(world, leader)?;
        fall_silent(world, lost);
    }
    Ok(())
}

fn serve_light_client(
    world: &mut World<'_, impl Simulated>,
    leader: u64,
    follower: u64,
) -> Result<(), Violation> {
    slow_down(world, &[(Work::Apply, SLOW_APPLY), (Work::Commit, 10 * MILLI)]);
    let (heavy, light) = world.random.pick(&[(leader, follower), (follower, leader)]);
    world.log_event(format!("a client floods {heavy}, and a light one uses {light}"));
    for _ in 0..BURST_COMMANDS {
        drop(propose(world, heavy, HEAVY_TIMEOUT));
    }
    let mut writes = Vec::new();
    for _ in 0..3 {
        writes.extend(write_steadily(world, light)?);
        if heavy == follower {
            fall_silent(world, heavy);
        }
    }
    // A replica's clock may run slowly.
    run_for(world, LIGHT_TIMEOUT.as_nanos() as u64 + SECOND)?;
    for write in writes {
        let result = write.wait_timeout(Duration::ZERO).map_err(drop);
        world.ensure(matches!(result, Ok(Ok(_))), "liveness under load", || {
            format!("a light client's write on {light} has not succeeded: {result:?}")
        })?;
    }
    Ok(())
}

fn slow_down(world: &mut World<'_, impl Simulated>, durations: &[(Work, u64)]) {
    world.log_event(format!("all workers become slow: {durations:?}"));
    for id in world.members() {
        // The hosts must be equally fast although their clocks drift. A slower one falls further
        // and further behind during a flood, and is right to reject its clients.
        let host = &world.hosts[&id];
        let on_its_clock = |nanos| host.clock.read(nanos) - host.clock.read(0);
        host.work.set(durations.iter().map(|(work, nanos)| (*work, on_its_clock(*nanos))));
    }
}

/// Drops the messages of a host for two election timeouts.
fn fall_silent(world: &mut World<'_, impl Simulated>, id: u64) {
    world.network.separate(id, world.hosts.keys().copied());
    world.enqueue(2 * world.election_nanos(), SimEvent::Reconnect(id));
}

/// Writes at regular intervals until the next silence is due.
fn write_steadily<M: Simulated>(
    world: &mut World<'_, M>,
    id: u64,
) -> Result<Vec<Write<M::Response>>, Violation> {
    let mut writes = Vec::new();
    for _ in 0..WRITES_PER_SILENCE {
        writes.push(propose(world, id, LIGHT_TIMEOUT));
        run_for(world, WRITE_INTERVAL)?;
    }
    Ok(writes)
}

fn propose<M: Simulated>(
    world: &mut World<'_, M>,
    id: u64,
    timeout: Duration,
) -> Write<M::Response> {
    let command = world.clients.tag_unchecked(&(world.application.workload)(&mut world.random));
    let options = ProposeOptions::new().timeout(timeout);
    let write = world.with_replica(id, |_, replica| replica.propose_with(command, options));
    write.expect("replica should be running")
}
