//! Scenario: a distant learner or replacement must become a voter while writes continue, although
//! it never has the leader's entire log (thesis §4.2.1).

use littleraft::config::Config;

use super::commits::check_commits;
use super::settle::settle;
use crate::driver::run_for;
use crate::fault::Fault;
use crate::host::degradation::Degradation;
use crate::operator::QUIET_NANOS;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The deadline for the promotion, in election timeouts.
const PROMOTION_TIMEOUTS: u64 = 100;

pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    if world.faults.data_loss.is_some() || !world.faults.allows(Fault::Join) {
        return Ok(());
    }
    restart_with_high_limits(world)?;
    let Some(contact) = world.leader() else {
        return Ok(());
    };
    let lost = world.other_member(contact).filter(|id| is_replaceable(world, *id));
    let (id, coverage_point) = match lost.filter(|_| world.random.chance_permille(600)) {
        Some(id) => {
            world.wipe_volume(id);
            (id, "distant replacement promoted during writes")
        }
        None => (world.new_joiner(contact), "distant learner promoted during writes"),
    };
    // The round trip exceeds the heartbeat interval, and sometimes the configured timeout.
    let election = world.election_nanos();
    let distance = Degradation::Distance(election * world.random.pick(&[3, 4, 6]) / 10);
    world.host(id).degradation = Some(distance);
    world.log_event(format!("{id} joins during writes: {distance:?}"));

    let deadline = world.now + PROMOTION_TIMEOUTS * election;
    while !has_vote(world, id) {
        world.ensure(world.now < deadline, "liveness during writes", || {
            format!("{id} has not become a voter in {PROMOTION_TIMEOUTS} election timeouts")
        })?;
        world.request_command(contact);
        run_for(world, election / 20)?;
    }
    world.reach(coverage_point);
    check_commits(world, &[contact], "a distant member was promoted")
}

/// Restarts all members, because the low limits of most runs would not let a distant follower
/// keep up with the writes.
pub(super) fn restart_with_high_limits(
    world: &mut World<'_, impl Simulated>,
) -> Result<(), Violation> {
    world.environment = world.environment.with_high_throughput();
    for id in world.members() {
        let setup = &mut world.host(id).setup;
        setup.config.catch_up_bytes = Config::default().catch_up_bytes;
        setup.chunk_bytes = 64 << 10;
        world.kill(id);
    }
    settle(world)?;
    run_for(world, QUIET_NANOS)
}

/// Returns whether this is a voter that can lose its volume, and then find its peers again.
pub(super) fn is_replaceable(world: &World<'_, impl Simulated>, id: u64) -> bool {
    let has_peers = world.has_current_member_file(id);
    has_vote(world, id) && world.can_tolerate_loss(id) && has_peers
}

/// Returns whether the promotion of the host's current data directory is complete.
pub(super) fn has_vote(world: &World<'_, impl Simulated>, id: u64) -> bool {
    let members = world.checks.members();
    let own = world.hosts[&id].member_id();
    !members.is_joint() && own.is_some_and(|own| members.votes(own))
}
