//! Stops a restored or recovered replica if the cluster that it replaces is still working, because
//! clients could then write to both.

use littleraft_core::message::{Body, Ping};
use littleraft_core::{Message, Raft};

use super::Peers;
use crate::error::FatalCause;

impl Peers {
    /// Pings a member of the old cluster that claims to have a leader. That ping, or the leader's
    /// last message, may have been delayed since before the recovery, so it is no proof.
    pub(super) fn probe_predecessor(&mut self, raft: &Raft, message: &Message, ping: &Ping) {
        if raft.membership().predecessor != Some(message.cluster) || !ping.is_caught_up {
            return;
        }
        self.has_probed = true;
        let probe = Ping {
            source: ping.target.clone(),
            target: ping.source.clone(),
            settings_hash: raft.membership().settings_hash,
            ..ping.clone()
        };
        self.network.send(&ping.source, raft.message(message.from, Body::Ping(probe.into())));
    }

    /// Fails if `reply` answers a ping of this cluster, and comes from the leader of the old one.
    pub(super) fn check_predecessor(
        &self,
        raft: &Raft,
        reply: &Message,
        ping: &Ping,
    ) -> Result<(), FatalCause> {
        let own = raft.membership();
        let is_fresh = self.has_probed && ping.settings_hash == own.settings_hash;
        if is_fresh && own.predecessor == Some(reply.cluster) && ping.is_caught_up {
            return Err(FatalCause::PredecessorRunning { peer: reply.from.replica });
        }
        Ok(())
    }
}
