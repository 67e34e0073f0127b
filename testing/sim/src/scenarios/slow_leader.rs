//! Scenario: a slow leader is replaced, but leadership stays if all members are equally slow.

use std::time::Duration;

use super::settle::{leader_of_full_voters, preferred_voter};
use crate::clock::{MILLI, SECOND};
use crate::driver::run_for;
use crate::fault::Fault;
use crate::host::degradation::Degradation;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The time within which a slow leader must be replaced, and for which a good one must stay.
const PERIOD: u64 = 30 * SECOND;

pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    if !world.faults.allows(Fault::Degraded) {
        return Ok(());
    }
    let Some(leader) = leader_of_full_voters(world)? else {
        return Ok(());
    };
    // A priority could move leadership, which would look like an unstable leader.
    if preferred_voter(world).is_some() {
        return Ok(());
    }
    // Earlier faults may have left the members with different timeouts.
    for id in world.members() {
        world.set_own_timing(id, world.settings.timing);
    }
    world.reach(Fault::Degraded.name());
    let degradation = Degradation::generate(world.election_nanos(), &mut world.random);
    let members = &world.checks.members().members;
    let has_priorities = members.iter().any(|member| member.priority > 0);
    let may_keep_leader = match degradation {
        Degradation::ErraticDisk(_) => true,
        Degradation::Distance(_) | Degradation::Jitter(_) => has_priorities,
        _ => false,
    };
    if may_keep_leader || world.random.chance_permille(400) {
        degrade(world, &world.members(), degradation);
        check_no_election(world, PERIOD)?;
        world.reach("equally slow members kept their leader");
    } else {
        degrade(world, &[leader], degradation);
        await_replacement(world, leader)?;
        check_no_election(world, PERIOD / 2)?;
        world.reach("slow leader replaced");
    }
    Ok(())
}

fn degrade(world: &mut World<'_, impl Simulated>, hosts: &[u64], degradation: Degradation) {
    world.log_event(format!("{hosts:?} become slow: {degradation:?}"));
    for &id in hosts {
        world.host(id).degradation = Some(degradation);
    }
}

fn await_replacement(world: &mut World<'_, impl Simulated>, slow: u64) -> Result<(), Violation> {
    let until = world.now + PERIOD;
    while world.leader().is_none_or(|leader| leader == slow) {
        world.ensure(world.now < until, "slow leader is replaced", || {
            format!("{slow} is slow, but the leader is {:?}", world.leader())
        })?;
        write_and_wait(world)?;
    }
    Ok(())
}

fn check_no_election(
    world: &mut World<'_, impl Simulated>,
    duration: u64,
) -> Result<(), Violation> {
    let elections = world.leaders.len();
    let until = world.now + duration;
    while world.now < until {
        write_and_wait(world)?;
        world.ensure(world.leaders.len() == elections, "leader stability", || {
            "leadership moved, although no member is faster than the leader".into()
        })?;
    }
    Ok(())
}

fn write_and_wait(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let running: Vec<u64> = world.running().collect();
    let id = world.random.pick(&running);
    if let Some(submission) = world.submission(id) {
        world.submit_command(submission.with_timeout(Duration::from_nanos(2 * PERIOD)));
    }
    run_for(world, 300 * MILLI)
}
