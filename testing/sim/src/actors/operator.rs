//! The operator's periodic work, and the checks of the results of its requests.

use littleraft::internal::settings_hash;
use littleraft::membership::{self, Membership};
use littleraft_core::{Change, Member};

use crate::bootstrap::Members;
use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::fault::DataLoss;
use crate::operator::{JOIN_RETRY_NANOS, PendingChange};
use crate::settings::setup::Mode;
use crate::state_machine::Simulated;
use crate::world::World;

/// The interval at which the operator checks the replicas.
const INTERVAL: u64 = 250 * MILLI;

/// Performs the operator's periodic work.
pub(crate) fn supervise(world: &mut World<'_, impl Simulated>) {
    initialize_any(world);
    correct_addresses(world);
    for (id, restart_at) in world.operator.joins.clone() {
        let members = world.members();
        // Its only contact may have been removed.
        if world.now > restart_at && !members.is_empty() && world.hosts[&id].is_joining() {
            world.operator.joins.insert(id, world.now + JOIN_RETRY_NANOS);
            world.host(id).setup.join_at = members;
            world.kill(id);
        }
    }
    for id in world.members() {
        let is_rejoining = world.hosts[&id].is_joining() && !world.operator.joins.contains_key(&id);
        if is_rejoining && is_blocked_by_import(world, id) {
            world.log_event(format!("the operator restarts {id} without the import"));
            world.bootstrap.is_import_disabled = true;
            world.kill(id);
        } else if is_rejoining && has_obsolete_settings(world, id) {
            world.log_event(format!("the operator restarts {id} as an idle replica"));
            world.host(id).setup.mode = Mode::Idle;
            world.kill(id);
        }
    }
    world.enqueue(INTERVAL, SimEvent::Supervise);
}

/// Initializes any member until there is a cluster, because a restart forgets the members.
fn initialize_any(world: &mut World<'_, impl Simulated>) {
    if world.bootstrap.members == Members::Initialized && world.cluster == 0 {
        let id = world.random.between(1, world.initial_members.len() as u64);
        world.bootstrap.initialized = id;
        world.initialize(id);
    }
}

/// Records the members' actual addresses, as an operator would. If addresses are aliases, a
/// wrong one matters only to a member that may have to rejoin.
fn correct_addresses(world: &mut World<'_, impl Simulated>) {
    let correction = |member: &Member| {
        let actual = world.addresses.address_of(member.id.0);
        let is_relevant = world.can_move() || world.hosts[&member.id.0].running.is_none();
        (is_relevant && actual != member.address).then_some(Change::SetAddress(member.id, actual))
    };
    let changes: Vec<_> = world.checks.members().members.iter().filter_map(correction).collect();
    if changes.is_empty() || !world.operator.changes.is_empty() {
        return;
    }
    if let Some(leader) = world.leader() {
        world.reach("address corrected by the operator");
        world.propose_change(leader, changes, None);
    }
}

/// Returns whether this is an importing founder whose settings name no reachable member.
/// Unlike other replicas, it does not follow the cluster's pings.
fn is_blocked_by_import(world: &World<'_, impl Simulated>, id: u64) -> bool {
    let is_reachable = |peer: &Member| {
        world.checks.members().member(peer.id).is_some()
            && world.addresses.address_of(peer.id.0) == peer.address
            && !world.network.cut.contains(&(id, peer.id.0))
    };
    // In the disk-fault mode, no initial member moves or is removed.
    id == 1
        && world.imports(id)
        && world.disks.is_none()
        && !world.initial_members[1..].iter().any(is_reachable)
        && world.lacks_member_file(id)
}

/// Returns whether a member's settings are not the initial ones, and name no other member. It
/// then ignores its cluster after a wipe.
fn has_obsolete_settings(world: &World<'_, impl Simulated>, id: u64) -> bool {
    let cluster = world.checks.members();
    let is_initial =
        settings_hash(cluster.token_hash, &world.initial_members) == cluster.settings_hash;
    let named = match world.hosts[&id].setup.mode {
        Mode::Join => world.join_addresses(id),
        Mode::Bootstrap if !is_initial => {
            let peers = world.initial_members.iter().filter(|peer| peer.id.0 != id);
            peers.map(|peer| peer.address.clone()).collect()
        }
        Mode::Bootstrap | Mode::Idle => return false,
    };
    let mut others = cluster.members.iter().filter(|member| member.id.0 != id);
    !others.any(|member| named.contains(&member.address))
}

/// Stops replicas that are not members, as an operator would. These replicas do not stop by
/// themselves, because a new replica is not notified if the membership change that added it is
/// lost.
pub(crate) fn stop_unknown_peers(world: &mut World<'_, impl Simulated>) {
    let members = world.members();
    if members.is_empty() || !world.operator.is_quiet(world.now) {
        return;
    }
    let mut to_start = Vec::new();
    for (id, host) in &mut world.hosts {
        let is_joining = world.faults.data_loss == Some(DataLoss::Replaced(*id));
        if !members.contains(id) && !is_joining {
            host.halt();
            host.is_decommissioned = true;
        }
        // A delayed join request has added the replica again after its removal.
        if members.contains(id)
            && host.is_decommissioned
            && world.faults.data_loss != Some(DataLoss::Lost(*id))
        {
            host.is_decommissioned = false;
            to_start.push(*id);
        }
    }
    for id in to_start {
        world.enqueue(MILLI, SimEvent::Start(id));
    }
}

/// Checks all completed membership changes. At most one conditional change may succeed for each
/// membership version.
pub(crate) fn poll_changes(world: &mut World<'_, impl Simulated>) {
    let all = std::mem::take(&mut world.operator.changes).into_iter();
    let (ended, remaining): (Vec<_>, Vec<_>) = all.partition(|change| change.pending.is_ready());
    world.operator.changes = remaining;
    for ended in ended {
        let PendingChange { if_version, replaces, pending } = ended;
        world.operator.last_change = world.now;
        let Ok(members) = pending.wait() else {
            continue;
        };
        record_members(world, &members);
        if replaces {
            world.reach("member replaced");
        }
        let Some(version) = if_version else { continue };
        world.reach("conditional membership change applied");
        if !world.operator.changed.insert(version) {
            let text =
                format!("two changes succeeded that both expected membership version {version}");
            world.violate("expected version", text);
        }
    }
}

fn record_members(world: &mut World<'_, impl Simulated>, membership: &Membership) {
    let is_permanent_learner =
        |member: &membership::Member| member.next_role == Some(membership::Role::Learner);
    let points = [
        (membership.timing.is_some(), "cluster-wide timeouts set"),
        (membership.members.iter().any(|member| member.priority > 0), "member priority set"),
        (membership.members.iter().any(is_permanent_learner), "permanent learner present"),
    ];
    for (is_reached, point) in points {
        if is_reached {
            world.reach(point);
        }
    }
}

/// Checks all completed transfers. The reported successor must actually have been leader.
///
/// The former leader counts only if it was elected again. That can happen if it is deposed before
/// it handles the request, which then transfers leadership away from its successor.
pub(crate) fn poll_transfers(world: &mut World<'_, impl Simulated>) {
    let all = std::mem::take(&mut world.operator.transfers).into_iter();
    let (ended, remaining): (Vec<_>, Vec<_>) =
        all.partition(|transfer| transfer.pending.is_ready());
    world.operator.transfers = remaining;
    for transfer in ended {
        let Ok(leader) = transfer.pending.wait() else {
            continue;
        };
        world.reach("leadership transfer completed");
        let former = transfer.former_leader;
        let first_term = if former == Some(leader.0) { transfer.term + 1 } else { 0 };
        let mut leaders = world.leaders.range(first_term..);
        if !leaders.any(|(_, known)| *known == leader.0) {
            let text = format!(
                "replica {leader} was reported as the successor of {former:?}, but did not take \
                 over"
            );
            world.violate("valid leader", text);
        }
    }
}
