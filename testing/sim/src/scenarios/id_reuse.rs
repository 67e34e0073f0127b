//! Scenario: a member gets a new data directory while another replica is offline. Afterward, both
//! replicas are needed to form a majority.

use littleraft::membership::ReplicaId;

use super::commits::{check_commits, commit_through};
use super::settle::unsettled_reason;
use crate::clock::{MILLI, SECOND};
use crate::driver::run_for;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The roles of the five members:
///
/// ```text
///   lost     is wiped, and returns under its old id; only it has the newest entry
///   offline  still expects the old data directory of `lost`
///   lagging  lacks the newest entry
///   the other two are killed
/// ```
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let members = world.members();
    let are_all_full = members.iter().all(|id| world.may_lead(*id));
    let is_allowed = world.faults.allows(Fault::Wipe) && !world.may_lose_contact();
    let Ok([lost, offline, lagging, killed @ ..]) = <[u64; 5]>::try_from(world.shuffle(members))
    else {
        return Ok(());
    };
    if !is_allowed || !are_all_full || !world.can_tolerate_loss(lost) {
        return Ok(());
    }
    world.log_event(format!("{lost} is wiped while {offline} is offline"));
    world.inject_lasting_fault(offline, Fault::Isolated);
    world.wipe(lost);
    let until = world.now + 60 * SECOND;
    while world.faults.data_loss.is_some() && world.now < until {
        run_for(world, 20 * MILLI)?;
    }
    world.ensure(world.faults.data_loss.is_none(), "repair", || {
        let reason = unsettled_reason(world);
        let reason = reason.as_deref().unwrap_or("the data is still lost");
        format!("a majority is healthy, but {reason}")
    })?;
    run_for(world, 3 * SECOND)?;
    // The operator may have used a different ID for the replacement.
    if world.checks.members().is_voter(ReplicaId(lost)) {
        world.inject_lasting_fault(lagging, Fault::Isolated);
        commit_through(world, &[lost])?;
        for id in killed {
            world.inject_lasting_fault(id, Fault::Kill);
        }
        world.network.cut.clear();
        check_commits(
            world,
            &[lost, offline, lagging],
            "one replica was offline while another got a new data directory",
        )?;
        world.reach("quorum with a member replaced while a peer was offline");
    }
    world.end_all_faults();
    Ok(())
}
