//! Scenario: a leader in a joint membership can reach a majority of the new voters, while the old
//! voters elect another leader. The old leader must not serve reads.

use std::collections::BTreeSet;
use std::time::Duration;

use littleraft::config::Timing;
use littleraft::membership::ReplicaId;
use littleraft_core::{Change, Role};

use crate::clock::SECOND;
use crate::driver::{run_until, step};
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The old leader's timeouts during the scenario. With the normal timeouts, the old leader would
/// almost always step down before a new leader is elected.
const SLOW_TIMING: Timing =
    Timing { heartbeat: Duration::from_millis(50), election: Duration::from_millis(600) };

/// The two sides of the partition:
///
/// ```text
///   leader, new    are a majority of the new voters
///   old, third     are a majority of the old voters, and never see that `new` replaces `old`
/// ```
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let is_allowed = world.faults.allows(Fault::TornChange) && !world.may_lose_contact();
    let mut others = world.members();
    let may_lead = |id: &u64| world.may_lead(*id);
    let are_three = others.len() == 3 && others.iter().all(may_lead);
    let Some(leader) = world.leader().filter(|_| is_allowed && are_three) else {
        return Ok(());
    };
    // Skip half of the runs, because the final scenarios need clusters that still have their
    // initial members.
    if world.random.chance_permille(500) {
        return Ok(());
    }
    others.retain(|id| *id != leader);
    let new = begin_replacement(world, leader, others[0]);
    if run_until(world, |world| is_promoting(world, leader, new))? {
        world.log_event(format!("{leader} and {new} are partitioned from {others:?}"));
        world.partition(&BTreeSet::from([leader, new]), SECOND);
        world.drop_partitioned_messages();
        read_once_replaced(world, leader)?;
    }
    world.end_all_faults();
    Ok(())
}

/// Starts replacing `old`, and returns the ID of the new replica.
fn begin_replacement(world: &mut World<'_, impl Simulated>, leader: u64, old: u64) -> u64 {
    let new = world.new_replica(false);
    let mut change = world.addition_of(new);
    if let Change::Add(member) = &mut change {
        member.replaces = Some(ReplicaId(old));
    }
    world.propose_change(leader, vec![change], None);
    new
}

fn is_promoting(world: &World<'_, impl Simulated>, leader: u64, new: u64) -> bool {
    let running = world.hosts[&leader].running.as_ref();
    let member = running.and_then(|replica| replica.membership().member(ReplicaId(new)));
    member.is_some_and(|member| member.next_role == Some(Role::Voter))
}

fn read_once_replaced(world: &mut World<'_, impl Simulated>, leader: u64) -> Result<(), Violation> {
    world.set_own_timing(leader, SLOW_TIMING);
    run_until(world, |world| world.is_replaced(leader) || !world.claims_leadership(leader))?;
    // The clients' commit index is updated in the next step.
    step(world)?;
    if world.is_replaced(leader) {
        world.request_read(leader);
        run_until(world, |world| !world.claims_leadership(leader))?;
        world.reach("read on a deposed leader in joint membership");
    }
    world.set_own_timing(leader, world.settings.timing);
    Ok(())
}
