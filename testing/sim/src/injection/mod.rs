//! Injects random faults during the fault phase. Those that depend on the step of a replica are in
//! `world/triggers.rs`, `world/startup.rs` and `world/delivery.rs`.

pub(crate) mod corruption;
mod forgery;
pub(crate) mod isolated_leader;
pub(crate) mod quorum_loss;
mod reconfiguration;

use littleraft_testing::internal::disk::Failure;

use self::corruption::corrupt;
use self::forgery::forge;
use self::isolated_leader::schedule_leader_isolation;
use self::quorum_loss::lose_majority;
use self::reconfiguration::{change_members, change_timing, join_at, move_to_other_addresses};
use crate::clock::{HOUR, MILLI, SECOND};
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::state_machine::Simulated;
use crate::world::World;

/// Faults that can remove a member permanently.
const DESTRUCTIVE: [Fault; 4] = [Fault::Members, Fault::Wipe, Fault::Rot, Fault::LostMajority];

pub(crate) fn next_fault(world: &mut World<'_, impl Simulated>) {
    if !world.faults.are_active {
        return;
    }
    let fault = world.faults.allowed.generate(&mut world.random);
    let fault = fault.filter(|fault| !must_wait(world, *fault));
    let mut ids: Vec<u64> = world.running().collect();
    if fault.is_some_and(Fault::affects_joiners) {
        ids.extend(world.joiners());
    }
    if let Some(fault) = fault
        && !ids.is_empty()
    {
        let id = world.random.pick(&ids);
        world.log_event(format!("{fault:?} at {id}"));
        world.reach(fault.name());
        begin_fault(world, fault, id);
    }
    // Operators also change the membership while other faults are active.
    let may_change = world.faults.allows(Fault::Members) && !must_wait(world, Fault::Members);
    if may_change && world.random.chance_permille(200) {
        let ids: Vec<u64> = world.running().collect();
        if !ids.is_empty() {
            let id = world.random.pick(&ids);
            change_members(world, id);
        }
    }
    let after = world.random.between(50 * MILLI, world.environment.fault_interval_max);
    world.enqueue(after, SimEvent::Fault);
}

/// Returns whether a fault must be postponed until all address changes are recorded in the
/// membership. Before then, the fault could remove the only member that all the other members
/// can still reach.
fn must_wait(world: &World<'_, impl Simulated>, fault: Fault) -> bool {
    DESTRUCTIVE.contains(&fault) && world.may_lose_contact()
}

/// Injects one of three faults while a replica is receiving a snapshot: kills the replica,
/// isolates it, or requests a leadership transfer on all replicas.
pub(crate) fn interrupt(world: &mut World<'_, impl Simulated>, id: u64) {
    let kinds = [Fault::Kill, Fault::Isolated, Fault::Transfer];
    let fault = world.random.pick(&kinds);
    let is_running = world.hosts[&id].running.is_some();
    if !world.faults.are_active || !is_running || !world.faults.allows(fault) {
        return;
    }
    world.log_event(format!("{fault:?} while {id} receives a snapshot"));
    let ids: Vec<u64> = world.running().collect();
    match fault {
        Fault::Transfer => ids.into_iter().for_each(|id| begin_fault(world, fault, id)),
        _ => begin_fault(world, fault, id),
    }
}

fn begin_fault(world: &mut World<'_, impl Simulated>, fault: Fault, id: u64) {
    match fault {
        Fault::Kill => world.kill(id),
        Fault::PowerCut => world.cut_power(id),
        Fault::AllLosePower => {
            let ids: Vec<u64> = world.running().collect();
            ids.into_iter().for_each(|id| world.cut_power(id));
        }
        Fault::Isolated => world.isolate(id),
        Fault::OneWay => {
            let others = world.host_ids();
            let other = world.random.pick(&others);
            world.network.cut.insert((id, other));
            world.end_faults_later(id);
        }
        Fault::SlowDisk => {
            world.host(id).is_slow = true;
            world.hosts[&id].work.randomize(&mut world.random);
            world.end_faults_later(id);
        }
        Fault::HungDisk => {
            let max = world.random.pick(&[100 * MILLI, SECOND, 20 * SECOND]);
            world.stall(id).disk_hangs = true;
            world.end_faults_within(id, 10 * MILLI, max);
        }
        Fault::Pause => {
            let max = world.random.pick(&[200 * MILLI, SECOND, 5 * SECOND]);
            world.stall(id).is_paused = true;
            world.end_faults_within(id, 100 * MILLI, max);
        }
        Fault::FullDisk => {
            world.hosts[&id].disk.set_free_space(Some(world.random.below(20_000)));
            world.end_faults_later(id);
        }
        Fault::FailedDisk => {
            let after = world.random.below(10);
            world.hosts[&id].disk.fail_after(after, Failure::Error);
        }
        Fault::FailedReads => {
            let one_in = world.random.pick(&[1, 3, 20]);
            world.hosts[&id].disk.fail_reads(Some(one_in));
            world.end_faults_later(id);
            // Restart the replica sometimes, because most reads happen at startup.
            if world.random.chance_permille(500) {
                world.kill(id);
            }
        }
        Fault::Stranded => schedule_leader_isolation(world),
        Fault::Transfer => world.transfer_leadership(id),
        Fault::Members => change_members(world, id),
        Fault::Timing => change_timing(world, id),
        Fault::Stop => world.request_stop(id),
        Fault::Wipe => world.wipe(id),
        Fault::Rot => corrupt(world, id),
        Fault::LostMajority => lose_majority(world),
        Fault::Split => split(world, id),
        Fault::Bridge => partition_with_bridge(world, id),
        Fault::WallClock => {
            let offset = world.random.below(2 * HOUR);
            world.host(id).wall_offset = offset;
        }
        Fault::Forgery => forge(world, id),
        Fault::Move => move_to_other_addresses(world, id),
        Fault::Join => join_at(world, id),
        // These faults have dedicated scenarios or are always active.
        Fault::LateRead
        | Fault::InitialState
        | Fault::SlowLinks
        | Fault::TornChange
        | Fault::OlderCopy
        | Fault::WipedMajority
        | Fault::Degraded
        | Fault::Overload
        | Fault::Loss => {}
    }
}

/// Partitions the cluster into two random sides.
fn split(world: &mut World<'_, impl Simulated>, id: u64) {
    let ids = world.host_ids();
    let sides: Vec<bool> = ids.iter().map(|_| world.random.chance_permille(500)).collect();
    let all = ids.iter().zip(&sides);
    let (_, ours) =
        all.clone().find(|(other, _)| **other == id).expect("replica should be running");
    let ours = all.filter(|(_, side)| *side == ours).map(|(id, _)| *id);
    let ours = ours.collect();
    let after = world.random.between(50 * MILLI, 3 * SECOND);
    world.partition(&ours, after);
}

/// Cuts all links except those of `id`.
fn partition_with_bridge(world: &mut World<'_, impl Simulated>, id: u64) {
    let mut others = world.host_ids();
    others.retain(|other| *other != id);
    let after = world.random.between(50 * MILLI, 3 * SECOND);
    for from in &others {
        world.network.cut.extend(others.iter().map(|to| (*from, *to)));
        world.enqueue(after, SimEvent::EndFaults(*from));
    }
}
