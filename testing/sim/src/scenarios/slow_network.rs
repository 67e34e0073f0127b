//! Scenario: the links of a settled cluster become slow, which must affect only latency.

use std::time::Duration;

use super::settle::leader_of_full_voters;
use crate::clock::{MILLI, SECOND};
use crate::driver::run_for;
use crate::fault::Fault;
use crate::report::Violation;
use crate::slow_links::{Limits, Links, MTU};
use crate::state_machine::Simulated;
use crate::world::World;

pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    if !world.faults.allows(Fault::SlowLinks) {
        return Ok(());
    }
    let can_fail_over = leader_of_full_voters(world)?.is_some();
    let mut members = world.members();
    members.retain(|id| !world.hosts[id].setup.is_witness);
    let limits = slow_down_links(world);
    // The timeouts adapt, which may take several elections.
    commit_in_time(world, &members, limits, 0)?;
    run_for(world, 3 * timeout_for(world, limits))?;
    commit_in_time(world, &members, limits, 0)?;

    let Some(leader) = world.leader() else {
        return Ok(());
    };
    if can_fail_over && world.random.chance_permille(600) {
        members.retain(|id| *id != leader);
        return fail_over_slowly(world, leader, &members, limits);
    }
    let elections = world.leaders.len();
    let bytes = world.random.pick(&[1 << 10, 32 << 10, 256 << 10]);
    commit_in_time(world, &members, limits, bytes)?;
    world.reach("large command committed on slow links");
    // A long queue can suddenly delay heartbeats by more than the election timeout.
    let may_time_out = limits.queue > 10 * MILLI;
    let is_preferred = world.checks.members().members.iter().all(|member| member.priority == 0);
    let is_stable = world.leaders.len() == elections || may_time_out || !is_preferred;
    world.ensure(is_stable, "leader stability", || {
        format!("a command of {bytes} bytes caused an election")
    })
}

pub(super) fn slow_down_links(world: &mut World<'_, impl Simulated>) -> Limits {
    let limits = world.slow_links.insert(Links::generate(&mut world.random)).limits;
    world.log_event(format!("the links slow down: {limits:?}"));
    world.reach(Fault::SlowLinks.name());
    limits
}

fn fail_over_slowly(
    world: &mut World<'_, impl Simulated>,
    leader: u64,
    remaining: &[u64],
    limits: Limits,
) -> Result<(), Violation> {
    let fault =
        world.random.pick(&[Some(Fault::Kill), Some(Fault::Isolated), Some(Fault::OneWay), None]);
    world.log_event(format!("the leader {leader} fails: {fault:?}"));
    match fault {
        Some(fault) => world.inject_lasting_fault(leader, fault),
        None => {
            world.slow_links.as_mut().expect("links should be slow").blackhole = Some(leader);
            world.reach("leader can send only small messages");
        }
    }
    commit_in_time(world, remaining, limits, 2 * MTU)?;
    world.reach("failover on slow links");
    Ok(())
}

/// Returns the highest election timeout that the links justify.
fn timeout_for(world: &World<'_, impl Simulated>, limits: Limits) -> u64 {
    world.election_nanos().max(4 * (2 * limits.latency + limits.queue))
}

/// Checks that a command of this size is applied within a time that depends on the links.
fn commit_in_time(
    world: &mut World<'_, impl Simulated>,
    members: &[u64],
    limits: Limits,
    bytes: usize,
) -> Result<(), Violation> {
    let limit = 30 * timeout_for(world, limits) + 10 * limits.transfer_time(bytes) + SECOND;
    let before = world.clients.counts.applied;
    let until = world.now + limit;
    world.clients.padding = bytes;
    while world.clients.counts.applied == before {
        world.ensure(world.now < until, "liveness on slow links", || {
            format!("a command of {bytes} bytes was not applied in {} ms", limit / MILLI)
        })?;
        let id = world.random.pick(members);
        if let Some(submission) = world.submission(id).filter(|_| world.clients.pending.is_empty())
        {
            world.submit_command(submission.with_timeout(Duration::from_nanos(limit)));
        }
        run_for(world, 20 * MILLI)?;
    }
    Ok(())
}

/// Waits until all election timeouts have fallen to their configured values.
pub(super) fn wait_for_short_timeouts(
    world: &mut World<'_, impl Simulated>,
) -> Result<(), Violation> {
    let until = world.now + 150 * SECOND;
    while world.effective_timeout() > world.election_nanos() {
        world.ensure(world.now < until, "timeouts recover", || {
            "an election timeout is still raised on a fast network".into()
        })?;
        run_for(world, 100 * MILLI)?;
    }
    Ok(())
}
