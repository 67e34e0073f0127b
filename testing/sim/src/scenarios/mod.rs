//! A run of the default mode: random faults, and then scenarios on the settled cluster.
//!
//! A scenario stages a sequence of faults that would rarely occur at random. It does nothing if the
//! run does not allow its main fault, or if the cluster has the wrong shape.

pub(crate) mod commits;
mod failover;
mod healthy_leader;
mod healthy_majority;
mod hung_disk;
mod id_reuse;
mod join_during_fault;
mod joint_read;
mod last_copy;
mod late_read;
mod leader_tasks;
mod leftover_process;
mod outage;
mod overload;
mod promotion;
mod restored_member;
mod service;
pub(crate) mod settle;
mod slow_leader;
mod slow_network;
mod unreadable;
mod voter_change;

use self::commits::check_commits;
use self::settle::{check_final_state, settle};
use crate::actors::leader_tasks::run_leader_tasks;
use crate::clock::MILLI;
use crate::driver::run_for;
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::injection::corruption::restart_corrupted;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

pub(crate) fn run(
    world: &mut World<'_, impl Simulated>,
    fault_nanos: u64,
) -> Result<(), Violation> {
    run_fault_phase(world, fault_nanos)?;
    check_recovery(world)?;
    run_scenarios(world)?;
    check_final_state(world)?;
    world.check()?;
    // Each of these scenarios leaves the cluster unfit for another one.
    match world.random.below(12) {
        0 => join_during_fault::run(world),
        1 => voter_change::run(world),
        2 | 3 => slow_network::run(world),
        4 => slow_leader::run(world),
        5 | 6 => promotion::run(world),
        7 | 8 => overload::run(world),
        _ => last_copy::run(world),
    }
}

fn run_fault_phase(
    world: &mut World<'_, impl Simulated>,
    fault_nanos: u64,
) -> Result<(), Violation> {
    if world.settings.drift > 0 {
        world.reach("clock drift enabled");
    }
    if world.settings.leases.is_some() {
        world.reach("lease reads enabled");
    }
    if world.faults.allows(Fault::SlowLinks) && world.random.chance_permille(150) {
        slow_network::slow_down_links(world);
    }
    world.start_all();
    world.enqueue(50 * MILLI, SimEvent::Fault);
    run_leader_tasks(world);
    world.ledger.lock().apply_errors = world.environment.apply_errors;
    run_for(world, fault_nanos)?;
    world.ledger.lock().apply_errors = 0;
    world.faults.are_active = false;
    world.slow_links = None;
    Ok(())
}

/// Ends the faults on a majority and then on all hosts, after which the cluster must work normally.
fn check_recovery(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    healthy_majority::run(world)?;
    world.end_all_faults();
    settle(world)?;
    let members = world.members();
    check_commits(world, &members, "all faults were repaired")?;
    settle(world)?;
    slow_network::wait_for_short_timeouts(world)?;
    settle(world)?;
    service::serve_all(world)?;
    service::check_timer(world)
}

/// Runs the scenarios from which the cluster must recover.
fn run_scenarios(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let scenarios = [
        service::check_clock_jumps,
        healthy_leader::run,
        failover::run,
        id_reuse::run,
        leftover_process::run,
        late_read::run,
        joint_read::run,
        unreadable::run,
        outage::run,
    ];
    for scenario in scenarios {
        scenario(world)?;
        settle(world)?;
    }
    hung_disk::run(world)?;
    restart_corrupted(world);
    Ok(())
}
