//! The disk-fault mode, which corrupts, wipes, unmounts, returns and swaps the disks of any number
//! of members at once.
//!
//! Unlike the default mode, it does not keep the losses within what the cluster can tolerate. A
//! cluster may therefore lose its quorum, and empty members may bootstrap a second cluster. Only
//! replicas of the original cluster are checked against Raft's invariants and receive requests from
//! the clients.

mod all_corrupt;
mod bootstrap;
mod divergence;
mod duplicate;
mod ending;
pub(crate) mod faults;
mod layout;
mod volume;

use self::all_corrupt::corrupt_all_members;
use self::duplicate::run_duplicate_episode;
use self::ending::check_outcome;
use self::faults::{DiskFault, apply_disk_fault, generate_disk_fault, inject_disk_fault};
use self::layout::build_cluster;
use self::volume::{return_volumes, stop_host};
use crate::actors::leader_tasks::run_leader_tasks;
use crate::clock::{MILLI, SECOND};
use crate::driver::run_for;
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The coverage points of this mode, other than the faults themselves.
pub(crate) const COVERAGE_POINTS: &[&str] = &[
    "cluster grown from one member",
    "cluster recovered and grown again",
    "process killed during the bootstrap",
    "founder restarted before a reply arrived",
    "volume wiped during the bootstrap",
    "host wiped during the bootstrap",
    "log lost during the bootstrap",
    "corruption during the bootstrap",
    "disk fault before the cluster was created",
    "disk fault before the first commit",
    "disk fault before all initial members had entered",
    "disk fault after the bootstrap",
    "disk fault on a joining replica",
    "disk fault on a repairing replica",
    "disk fault on a replacement",
    "bootstrap completed despite disk faults",
    "bootstrap repeated by the operator",
    "all members corrupt, and nothing erased",
    "cluster with a witness",
    "divergence detected",
    "diverged member paused",
    "diverged member refused to restart",
    "disk faults on several members at once",
    "disk faults on all members at once",
    "disk fault while another member is offline",
    "disk fault while another member is lagging",
    "corruption detected",
    "corrupted data moved aside",
    "old data deleted after a repair",
    "power failure during a repair",
    "repair waited more than 30 election timeouts",
    "commits continued during a repair",
    "empty directory admitted",
    "state without a log replaced",
    "replaced directory stopped",
    "replacement dropped after the old directory returned",
    "bootstrap blocked by a member file",
    "missing volume detected",
    "volume of another member rejected",
    "foreign state rejected at startup",
    "foreign state without a log kept",
    "member left over from before a recovery ignored",
    "sole member bootstrapped a second cluster",
    "wiped members formed a second cluster",
    "duplicate cluster stopped",
    "duplicate cluster refused to restart",
    "all members repaired",
    "quorum of disks lost",
];

/// Runs the whole simulation: builds the cluster, injects disk faults, and checks the outcome.
pub(crate) fn run(
    world: &mut World<'_, impl Simulated>,
    fault_nanos: u64,
) -> Result<(), Violation> {
    run_leader_tasks(world);
    if !build_cluster(world)? {
        return check_outcome(world);
    }
    let end = world.now + fault_nanos;
    if world.disks().layout.tolerates_losing_founder() && world.random.chance_permille(400) {
        run_duplicate_episode(world)?;
    } else if world.random.chance_permille(200) {
        corrupt_all_members(world)?;
    }
    while world.now < end {
        run_episode(world)?;
    }
    if !world.disks().layout.keeps_quorum && world.random.chance_permille(300) {
        wipe_most_members(world)?;
    }
    check_outcome(world)
}

/// Wipes all members or all but one, which may be down, so that a second cluster may form.
fn wipe_most_members(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let mut ids = world.shuffle(world.host_ids());
    if let Some(id) = ids.pop_if(|_| world.random.chance_permille(700)) {
        // Its state may be the last copy of the data.
        let fault = world.random.pick(&[DiskFault::LostLog, DiskFault::Unmounted]);
        if world.random.chance_permille(500) {
            apply_disk_fault(world, fault, id);
        } else {
            stop_host(world, id);
        }
    }
    for id in ids {
        let fault = world.random.pick(&[DiskFault::WipedVolume, DiskFault::WipedHost]);
        apply_disk_fault(world, fault, id);
    }
    run_for(world, 3 * SECOND)
}

/// Injects disk faults into some members, and then leaves the cluster alone for a while.
fn run_episode(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let mut ids = world.shuffle(world.host_ids());
    let count = world.random.pick(&[1, 1, 1, 1, 1, 2, 2, ids.len()]);
    let bystander = ids.split_off(count.min(ids.len())).pop();
    let bystander = bystander.filter(|_| world.random.chance_permille(400));
    if let Some(id) = bystander {
        disturb(world, id)?;
    }
    // The same fault on several members is the likeliest way to start a second cluster.
    let common = world.random.chance_permille(300).then(|| generate_disk_fault(world));
    let mut injected = 0;
    for id in ids {
        let fault = common.unwrap_or_else(|| generate_disk_fault(world));
        injected += usize::from(inject_disk_fault(world, fault, id));
        if world.random.chance_permille(200) {
            interrupt_rejoin(world, id)?;
        }
        let pause = world.random.pick(&[0, 0, 100 * MILLI, 2 * SECOND]);
        run_for(world, pause)?;
    }
    if injected == world.hosts.len() {
        world.reach("disk faults on all members at once");
    } else if injected > 1 {
        world.reach("disk faults on several members at once");
    }
    let quiet_nanos = world.random.between(1, 40) * world.election_nanos();
    run_for(world, quiet_nanos)?;
    if let Some(id) = bystander {
        world.end_faults(id);
        world.enqueue(MILLI, SimEvent::Start(id));
    }
    if world.random.chance_permille(500) {
        return_volumes(world);
    }
    Ok(())
}

/// Injects another disk fault at a random point while a member rejoins the cluster.
fn interrupt_rejoin(world: &mut World<'_, impl Simulated>, id: u64) -> Result<(), Violation> {
    world.start(id);
    let delay = world.random.below(2 * world.election_nanos());
    run_for(world, delay)?;
    let host = &world.hosts[&id];
    let members = world.checks.members();
    let is_replacement = |own| members.contains(own) && !members.votes(own);
    let point = match host.member_id() {
        _ if host.repair.is_some() => "disk fault on a repairing replica",
        _ if host.is_joining() => "disk fault on a joining replica",
        Some(own) if is_replacement(own) => "disk fault on a replacement",
        _ => return Ok(()),
    };
    let fault = generate_disk_fault(world);
    if inject_disk_fault(world, fault, id) {
        world.reach(point);
    }
    Ok(())
}

/// Takes a member offline for the rest of the episode, or lets it fall behind.
fn disturb(world: &mut World<'_, impl Simulated>, id: u64) -> Result<(), Violation> {
    let kind = world.random.pick(&[Fault::Kill, Fault::Isolated]);
    world.log_event(format!("{kind:?} at {id}"));
    world.inject_lasting_fault(id, kind);
    world.record_fault();
    if world.random.chance_permille(500) {
        world.reach("disk fault while another member is offline");
        return Ok(());
    }
    run_for(world, 3 * SECOND)?;
    world.reach("disk fault while another member is lagging");
    world.end_faults(id);
    world.enqueue(MILLI, SimEvent::Start(id));
    Ok(())
}
