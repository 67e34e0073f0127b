//! Stops a restored or recovered replica if the cluster that it replaces is still working, because
//! clients could then write to both.

use littleraft_core::message::{Body, Ping};
use littleraft_core::{Message, Raft};

use super::Peers;
use crate::error::FatalCause;

impl Peers {
    /// Pings a member of the old cluster that claims to have a leader. Its own ping may have been
    /// delayed since before the recovery, so only a reply is proof.
    pub(super) fn probe_predecessor(&mut self, raft: &Raft, message: &Message, ping: &Ping) {
        if raft.membership().predecessor != Some(message.cluster) || !ping.is_caught_up {
            return;
        }
        self.probed = Some((message.cluster, message.from));
        let probe = Ping {
            source: ping.target.clone(),
            target: ping.source.clone(),
            settings_hash: raft.membership().settings_hash,
            ..ping.clone()
        };
        self.network.send(&ping.source, raft.message(message.from, Body::Ping(probe.into())));
    }

    /// Fails if `reply` confirms that the old cluster has a leader.
    pub(super) fn check_predecessor(&self, reply: &Message, ping: &Ping) -> Result<(), FatalCause> {
        if self.probed == Some((reply.cluster, reply.from)) && ping.is_caught_up {
            return Err(FatalCause::PredecessorRunning { peer: reply.from.replica });
        }
        Ok(())
    }
}
