//! Forged messages.

use std::time::Duration;

use littleraft_core::message::{Body, RequestVote, VoteKind};
use littleraft_core::{Instant, LogId, RpcId};

use crate::events::SimEvent;
use crate::state_machine::Simulated;
use crate::world::World;

/// Delivers a forged message to a replica: either a vote request with an arbitrary term, or a
/// removal notice.
pub(super) fn forge(world: &mut World<'_, impl Simulated>, id: u64) {
    let genuine = world.queue.iter().find_map(|event| match event {
        SimEvent::Arrive(to, message) if (*to, message.to.replica.0) == (id, id) => {
            Some(message.clone())
        }
        _ => None,
    });
    let Some(mut forged) = genuine else {
        return;
    };
    let highest = world.random.pick(&[forged.term + 3, 1 << 21, 1 << 40, u64::MAX]);
    if world.random.chance_permille(400) {
        forged.body = Body::Removed { committed: LogId::new(highest, highest), is_replaced: false };
        if world.random.chance_permille(300) {
            forged.to.directory_id = world.random.next();
            world.reach("removal notice for another directory delivered");
        } else {
            world.faults.got_forged_removal.insert(id);
        }
    } else {
        forged.term = highest;
        forged.body = Body::RequestVote(RequestVote {
            sent_at: Instant::ZERO,
            timeout_estimate: Duration::ZERO,
            rpc_id: RpcId(world.random.next()),
            kind: world.random.pick(&[VoteKind::PreVote, VoteKind::Vote, VoteKind::Transfer]),
            last_log: LogId::new(highest, highest),
        });
    }
    world.reach("forged message delivered");
    world.log_event(format!("{id} receives a forged {:?}", forged.body));
    // Report the forged message to the checks, because it may be the first message that the
    // receiver sees from a new process of the sender.
    if forged.cluster == world.cluster {
        world.checks.record_message(world.now, &forged);
    }
    world.deliver(id, *forged);
}
