//! A run of the default mode: random faults, and then scenarios on the settled cluster.
//!
//! A scenario stages a sequence of faults that would rarely occur at random. It does nothing if the
//! run does not allow its faults, or if the cluster has the wrong shape.

pub(crate) mod commits;
mod failover;
mod healthy_leader;
mod hung_disk;
mod id_reuse;
mod join_beside_fault;
mod joint_read;
mod last_copy;
mod late_read;
pub(crate) mod leader_tasks;
mod leftover_process;
mod partial_repair;
mod promotion;
mod restored_member;
mod service;
pub(crate) mod settle;
mod slow_leader;
mod slow_network;
mod unreadable;
mod voter_change;

use self::commits::commit_again;
use self::settle::{check_digests, settle};
use crate::actors::leader_tasks::run_leader_tasks;
use crate::clock::MILLI;
use crate::driver::step;
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::injection::corruption::restart_corrupted;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// Runs the whole simulation: the fault phase, the repairs, and the final scenarios and checks.
pub(crate) fn run(
    world: &mut World<'_, impl Simulated>,
    fault_nanos: u64,
) -> Result<(), Violation> {
    if world.settings.drift > 0 {
        world.reach("clock drift enabled");
    }
    if world.settings.leases.is_some() {
        world.reach("lease reads enabled");
    }
    if world.faults.allows(Fault::SlowLinks) && world.random.chance(150) {
        slow_network::slow_down_links(world);
    }
    world.start_all();
    world.at(50 * MILLI, SimEvent::Fault);
    run_leader_tasks(world);
    world.ledger.open().apply_errors = world.environment.apply_errors;
    while world.now < fault_nanos {
        step(world)?;
    }
    world.ledger.open().apply_errors = 0;
    (world.faults.are_active, world.network.links) = (false, None);
    partial_repair::run(world)?;
    world.repair_all();
    settle(world)?;
    let members = world.members();
    commit_again(world, &members, "all faults were repaired")?;
    settle(world)?;
    slow_network::wait_for_short_timeouts(world)?;
    settle(world)?;
    service::serve_all(world)?;
    service::check_timer(world)?;
    service::check_clock_jumps(world)?;
    settle(world)?;
    healthy_leader::run(world)?;
    settle(world)?;
    failover::run(world)?;
    settle(world)?;
    id_reuse::run(world)?;
    settle(world)?;
    leftover_process::run(world)?;
    settle(world)?;
    late_read::run(world)?;
    settle(world)?;
    joint_read::run(world)?;
    settle(world)?;
    unreadable::run(world)?;
    settle(world)?;
    hung_disk::run(world)?;
    restart_corrupted(world);
    settle(world)?;
    leader_tasks::finish_leader_tasks(world)?;
    settle(world)?;
    let applied = world.members_running().map(|running| running.applied());
    world.clients.check(applied.min().unwrap_or(0));
    check_digests(world);
    world.check()?;
    // Each of these scenarios leaves the cluster unfit for another one.
    match world.random.below(10) {
        0 => join_beside_fault::run(world),
        1 => voter_change::run(world),
        2 | 3 => slow_network::run(world),
        4 => slow_leader::run(world),
        5 | 6 => promotion::run(world),
        _ => last_copy::run(world),
    }
}
