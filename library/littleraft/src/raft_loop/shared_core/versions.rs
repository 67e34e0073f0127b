//! The versions that the members have announced in their replies to pings.

use std::collections::BTreeMap;

use littleraft_core::message::Ping;
use littleraft_core::{Instant, MemberId, Membership, ReplicaId};

use crate::storage::release::{Binary, RELEASE, VERSIONS_RELEASE};

pub(crate) struct Versions {
    id: ReplicaId,
    pub(crate) own: Binary,
    /// Each member's last binary, and the time of the ping that it has answered with it.
    announced: BTreeMap<ReplicaId, (Binary, Instant)>,
    /// Whether all members should be pinged now.
    pub(crate) wants_pings: bool,
}

impl Versions {
    pub(crate) fn new(id: ReplicaId, version: u32) -> Self {
        let own = Binary { version, release: RELEASE };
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
            let binary = Binary { version, release: ping.release.unwrap_or(VERSIONS_RELEASE) };
            self.announced.insert(from.replica, (binary, ping.sent));
            self.announced.retain(|id, _| membership.member(*id).is_some());
        }
    }

    /// Returns the binary with which a member has answered a ping from `since` or later.
    pub(crate) fn announced_since(&self, id: ReplicaId, since: Instant) -> Option<Binary> {
        if id == self.id {
            return Some(self.own);
        }
        let (binary, sent_at) = *self.announced.get(&id)?;
        (sent_at >= since).then_some(binary)
    }
}
