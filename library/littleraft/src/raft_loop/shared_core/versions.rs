//! The state machine versions that the members have announced in their replies to pings.

use std::collections::BTreeMap;

use littleraft_core::message::Ping;
use littleraft_core::{Instant, MemberId, Membership, ReplicaId};

pub(crate) struct Versions {
    id: ReplicaId,
    /// The version of this replica's binary.
    pub(crate) own: u32,
    /// Each member's last version, and the time of the ping that it has answered with it.
    announced: BTreeMap<ReplicaId, (u32, Instant)>,
    /// Whether all members should be pinged now.
    pub(crate) wants_pings: bool,
}

impl Versions {
    pub(crate) fn new(id: ReplicaId, own: u32) -> Self {
        Self { id, own, announced: BTreeMap::new(), wants_pings: false }
    }

    /// Records a reply.
    pub(crate) fn handle_pong(
        &mut self,
        now: Instant,
        from: MemberId,
        ping: &Ping,
        membership: &Membership,
    ) {
        let previous = self.announced.get(&from.replica).map_or(Instant::ZERO, |(_, at)| *at);
        // A ping from the future was sent by an earlier process, with another clock.
        if membership.contains(from)
            && (previous..=now).contains(&ping.sent)
            && let Some(version) = ping.state_machine_version
        {
            self.announced.insert(from.replica, (version, ping.sent));
            self.announced.retain(|id, _| membership.member(*id).is_some());
        }
    }

    /// Returns the version with which a member has answered a ping from `since` or later.
    pub(crate) fn announced_since(&self, id: ReplicaId, since: Instant) -> Option<u32> {
        if id == self.id {
            return Some(self.own);
        }
        let (version, sent_at) = *self.announced.get(&id)?;
        (sent_at >= since).then_some(version)
    }
}
