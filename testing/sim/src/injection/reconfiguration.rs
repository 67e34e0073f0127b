//! Random changes of the members, their addresses and their timeouts.

use std::time::Duration;

use littleraft::membership::ReplicaId;
use littleraft_core::{Change, MemberId, Role};

use crate::addresses::address;
use crate::fault::Fault;
use crate::settings::environment::generate_timing;
use crate::state_machine::Simulated;
use crate::world::World;

/// Submits a request to replica `id` to add, remove or replace a member.
pub(super) fn change_members(world: &mut World<'_, impl Simulated>, id: u64) {
    let running = world.hosts[&id].running.as_ref();
    let Some(running) = running.filter(|_| world.faults.data_loss.is_none()) else {
        return;
    };
    let version = running.membership().version;
    let members: Vec<u64> = running.membership().members.iter().map(|member| member.id.0).collect();
    // Simulate a delayed join request, which succeeds only while the member is unreachable.
    let is_unreachable = |member: &&u64| {
        world.hosts[member].running.is_none() || world.network.cut.contains(&(**member, id))
    };
    if let Some(&unreachable_id) = members.iter().find(is_unreachable)
        && world.random.chance_permille(50)
    {
        let claim = Change::Claim(MemberId::new(unreachable_id, world.random.next() | 1));
        return world.propose_change(id, vec![claim], None);
    }
    let mut changes = Vec::new();
    if members.len() < 6 && world.random.chance_permille(600) {
        let is_witness = world.settings.is_next_a_witness();
        let new = world.new_replica(is_witness);
        changes.push(world.addition_of(new));
    }
    if members.len() > 1 && (changes.is_empty() || world.random.chance_permille(300)) {
        let old = ReplicaId(world.random.pick(&members));
        match changes.first_mut() {
            Some(Change::Add(new)) => new.replaces = Some(old),
            _ => changes.push(Change::Remove(old)),
        }
    }
    // Do not record a wrong address for a member if replicas can also move. If both faults were
    // combined, an offline member might never find the other members again.
    let may_be_wrong = !world.faults.allows(Fault::Move);
    if may_be_wrong && !members.is_empty() && world.random.chance_permille(200) {
        let moved = ReplicaId(world.random.pick(&members));
        // The address may collide with that of another replica.
        let address = format!("near {}", address(world.random.pick(&members)));
        changes.push(Change::SetAddress(moved, address));
    }
    changes.extend(role_or_priority_change(world, &members));
    let expects = world.random.chance_permille(500);
    let if_version = expects.then(|| version + world.random.below(2));
    world.propose_change(id, changes, if_version);
}

/// Picks a random change to a member's role or priority.
fn role_or_priority_change(
    world: &mut World<'_, impl Simulated>,
    members: &[u64],
) -> Option<Change> {
    if members.is_empty() || !world.random.chance_permille(300) {
        return None;
    }
    let id = ReplicaId(world.random.pick(members));
    Some(match world.random.below(5) {
        // Simulates a delayed join request from a data directory that no longer exists.
        4 => Change::Claim(MemberId::new(id, world.random.next() | 1)),
        0 => Change::SetRole(id, Role::Learner),
        1 => Change::SetRole(id, Role::Voter),
        _ => Change::SetPriority(id, world.random.below(3) as u32),
    })
}

/// Makes a new replica join the cluster through the member `contact`.
pub(super) fn join_at(world: &mut World<'_, impl Simulated>, contact: u64) {
    let members = world.members();
    let count = members.len() + world.operator.joins.len();
    if world.faults.data_loss.is_none() && members.contains(&contact) && count < 6 {
        world.new_joiner(contact);
    }
}

/// Changes the timeouts of one replica or of the whole cluster.
pub(super) fn change_timing(world: &mut World<'_, impl Simulated>, id: u64) {
    let mut timing = generate_timing(&mut world.random);
    // Do not lengthen the heartbeat interval, because followers must catch up between two
    // digest comparisons.
    timing.heartbeat = timing.heartbeat.min(world.settings.timing.heartbeat);
    // Timing-dependent checks use the longest election timeout.
    world.settings.timing.election = world.settings.timing.election.max(timing.election);
    if world.random.chance_permille(500) {
        // If only one replica's timeouts change, they must remain compatible with those of the
        // other replicas, whether that replica is the leader or a follower.
        timing.heartbeat = Duration::from_millis(20);
        timing.election = world.settings.timing.election;
        world.set_own_timing(id, timing);
    } else {
        world.propose_change(id, vec![Change::SetTiming(timing)], None)
    }
}

/// Restarts replicas at different addresses. Each move must be recorded in the membership
/// before the next move starts, because a replica that is offline while all its peers move
/// cannot find them again.
pub(super) fn move_to_other_addresses(world: &mut World<'_, impl Simulated>, id: u64) {
    let members = world.members();
    let is_stable = world.faults.data_loss.is_none()
        && world.operator.changes.is_empty()
        && world.operator.joins.is_empty()
        && agree_on_membership(world, &members);
    if !is_stable || !members.contains(&id) || world.outdated_address().is_some() {
        return;
    }
    let others: Vec<u64> = members.iter().copied().filter(|other| *other != id).collect();
    let moving = match world.random.below(3) {
        0 if !others.is_empty() => {
            let other = world.random.pick(&others);
            world.addresses.swap_addresses(id, other);
            world.reach("two replicas swapped addresses");
            vec![id, other]
        }
        1 if others.len() >= 2 => {
            world.reach("all replicas but one moved at once");
            others
        }
        _ => vec![id],
    };
    let is_swap = moving.len() == 2 && moving[0] == id;
    for id in moving {
        if !is_swap {
            world.addresses.assign_new_address(id);
        }
        world.kill(id);
    }
}

/// Returns whether all members are running and have the same durable membership.
fn agree_on_membership(world: &World<'_, impl Simulated>, members: &[u64]) -> bool {
    let version = |id: &u64| {
        let raft = world.hosts[id].running.as_ref()?.raft();
        let settled = raft.settled_membership()?;
        // Wait for pending promotions, because a promoted learner may replace the only member
        // that does not move.
        let is_complete = !settled.members.iter().any(|member| member.promote_when_caught_up);
        (raft.durable_index() >= raft.commit_index() && is_complete).then_some(settled.version)
    };
    let mut versions = members.iter().map(version);
    let first = versions.next().flatten();
    first.is_some() && versions.all(|version| version == first)
}
