//! Crashes, wipes and corruption at any step of the bootstrap, on an unreliable network.
//!
//! The initial members may create several clusters. The first one to commit is the one under test.

use littleraft_core::message::Body;

use super::ending::await_repairs;
use super::faults::{DiskFault, apply_disk_fault};
use super::volume::{stop_host, wipe_host};
use crate::bootstrap::InitialState;
use crate::clock::{MILLI, SECOND};
use crate::driver::{run_for, run_until, step};
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// Returns `false` if the cluster has lost its quorum of disks.
pub(super) fn disturb_bootstrap(world: &mut World<'_, impl Simulated>) -> Result<bool, Violation> {
    let original = world.environment;
    let mut faults = Vec::new();
    world.environment = original.with_loss();
    world.faults.allowed.0.push(Fault::Loss);
    if world.random.chance_permille(200) {
        restart_founder(world)?;
    }
    for _ in 0..world.random.between(1, 4) {
        run_to_any_step(world)?;
        if let Some(fault) = inject_bootstrap_fault(world) {
            faults.push(fault);
        }
    }
    world.environment = original;
    world.faults.allowed.0.pop();
    if !await_first_commit(world)? {
        check_stuck_bootstrap(world, &faults)?;
        bootstrap_again(world)?;
    } else if !faults.is_empty() {
        world.reach("bootstrap completed despite disk faults");
    }
    await_repairs(world)
}

/// Kills all members while a reply to the founder is in flight, and restarts the founder first.
fn restart_founder(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let is_reply = |event: &SimEvent| match event {
        SimEvent::Arrive(1, message) => matches!(message.body, Body::JoinReply(_)),
        _ => false,
    };
    if run_until(world, |world| world.queue.iter().any(is_reply))? {
        world.reach("founder restarted before a reply arrived");
        for id in 1..=world.hosts.len() as u64 {
            world.kill(id);
        }
        world.start(1);
    }
    Ok(())
}

/// Runs until shortly after one of the milestones of the bootstrap.
fn run_to_any_step(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    match world.random.below(4) {
        0 => run_until(world, |world| world.joiners().next().is_some())?,
        1 | 2 => run_until(world, |world| world.running().next().is_some())?,
        _ => run_until(world, |world| world.cluster != 0)?,
    };
    let max_steps = world.random.pick(&[1, 10, 100]);
    (0..world.random.below(max_steps)).try_for_each(|_| step(world))
}

/// Injects a fault into any initial member, and returns it if it affects the disk.
fn inject_bootstrap_fault(world: &mut World<'_, impl Simulated>) -> Option<DiskFault> {
    let any = world.random.between(1, world.hosts.len() as u64);
    let id = world.random.pick(&[1, any, any]);
    let stage = match world.cluster {
        0 if world.bootstrap.candidates.is_empty() => "disk fault before the cluster was created",
        0 => "disk fault before the first commit",
        _ if world.joiners().count() > 0 => "disk fault before all initial members had entered",
        _ => "disk fault after the bootstrap",
    };
    let (fault, point) = match world.random.below(6) {
        0 => (DiskFault::WipedVolume, "volume wiped during the bootstrap"),
        1 => (DiskFault::WipedHost, "host wiped during the bootstrap"),
        2 => (DiskFault::LostLog, "log lost during the bootstrap"),
        3 => (DiskFault::Corruption, "corruption during the bootstrap"),
        _ => {
            world.log_event(format!("{id} is killed during the bootstrap"));
            world.reach("process killed during the bootstrap");
            world.kill(id);
            return None;
        }
    };
    if !apply_disk_fault(world, fault, id) {
        return None;
    }
    world.reach(stage);
    world.reach(point);
    Some(fault)
}

fn await_first_commit(world: &mut World<'_, impl Simulated>) -> Result<bool, Violation> {
    let deadline = world.now + 20 * SECOND;
    while world.cluster == 0 && world.now < deadline {
        run_for(world, 20 * MILLI)?;
    }
    Ok(world.cluster != 0)
}

/// Checks that the faults justify a bootstrap that does not complete. Crashes never do, and
/// neither does the loss of a directory that has no data and that no cluster lists.
fn check_stuck_bootstrap(
    world: &World<'_, impl Simulated>,
    faults: &[DiskFault],
) -> Result<(), Violation> {
    let candidates = &world.bootstrap.candidates;
    let has_lost_nothing = candidates.is_empty()
        && world.bootstrap.state == InitialState::Empty
        && !faults.contains(&DiskFault::Corruption);
    let has_quorum =
        candidates.values().any(|checks| checks.can_make_progress_on(|id| world.is_intact(id)));
    let is_justified = !faults.is_empty() && !has_lost_nothing && !has_quorum;
    world.ensure(is_justified, "liveness", || {
        let reasons: Vec<_> = world.hosts.values().map(|host| &host.last_error).collect();
        format!("the bootstrap does not complete after {faults:?}: {reasons:#?}")
    })
}

/// Wipes all hosts and starts over, as an operator would if nothing was ever committed.
fn bootstrap_again(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    world.log_event("the operator repeats the bootstrap".into());
    world.reach("bootstrap repeated by the operator");
    for id in world.host_ids() {
        stop_host(world, id);
        wipe_host(world, id);
    }
    world.queue.cancel(|event| matches!(event, SimEvent::Arrive(..)));
    world.bootstrap.wiped.clear();
    world.start_initial_members();
    let has_committed = await_first_commit(world)?;
    world.ensure(has_committed, "liveness", || "empty members do not bootstrap a cluster".into())
}
