//! Partitions a leader while its clients keep sending requests. The old leader's responses must
//! remain correct after a new leader is elected, and its unreplicated entries must not disrupt the
//! new leader.

use crate::clock::{MICRO, MILLI, SECOND};
use crate::events::SimEvent;
use crate::state_machine::Simulated;
use crate::world::World;

/// Delays messages to the leader, and schedules a partition that isolates the leader. As a
/// result, replies that were sent just before the partition starts reach the leader during the
/// partition.
pub(super) fn schedule_leader_isolation(world: &mut World<'_, impl Simulated>) {
    let Some(id) = world.leader() else {
        return;
    };
    if world.random.chance_permille(300) {
        world.faults.isolate_leaders_until = world.now + world.random.below(3 * SECOND);
    }
    world.host(id).has_delayed_inbound = true;
    let after = world.random.between(5 * MILLI, 50 * MILLI);
    world.enqueue(after, SimEvent::IsolateLeader(id));
}

/// Partitions the leader. In half of the cases, the leader first starts a leadership transfer,
/// which is the fastest way to elect a successor.
pub(crate) fn isolate_leader(world: &mut World<'_, impl Simulated>, id: u64) {
    if world.random.chance_permille(500) {
        world.transfer_leadership(id);
    }
    let after = world.random.below(5 * MILLI);
    world.enqueue(after, SimEvent::Isolate(id));
    // Allow enough time for a new leader to be elected and for the old leader to step down.
    let until = world.now + after + 2 * world.election_nanos();
    world.enqueue(after, SimEvent::RequestUntil { id, until });
}

/// Sends the next request to this replica, as long as it considers itself the leader.
pub(crate) fn request_until(world: &mut World<'_, impl Simulated>, id: u64, until: u64) {
    if !world.faults.are_active || world.now > until || !world.claims_leadership(id) {
        return;
    }
    if world.random.chance_permille(600) {
        world.request_read(id);
    } else {
        world.request_command(id)
    }
    let after = world.random.between(100 * MICRO, 5 * MILLI);
    world.enqueue(after, SimEvent::RequestUntil { id, until });
}
