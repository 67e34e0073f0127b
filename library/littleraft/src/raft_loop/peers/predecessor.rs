//! Stops a restored or recovered cluster if a *rival* is still working, because clients could then
//! write to both. A rival is the cluster that it replaces, or an earlier replacement of that one.

use littleraft_core::message::{Body, Ping};
use littleraft_core::{MemberId, Message, Raft, ReplicaId};

use super::Peers;
use crate::error::FatalCause;

const ANYONE: MemberId = MemberId { replica: ReplicaId(0), directory_id: 0 };

impl Peers {
    /// Pings the peers in the settings of a sole member. Each of them may have been restored alone
    /// too, and no such cluster lists another.
    pub(crate) fn look_for_rivals(&mut self, raft: &Raft) {
        let membership = raft.membership();
        let [own] = &membership.members[..] else { return };
        if membership.predecessor.is_none() {
            return;
        }
        for address in self.configured.clone() {
            let ping = Ping { target: own.address.clone(), source: address, ..Ping::default() };
            self.probe(raft, ANYONE, &ping);
        }
    }

    /// Pings a rival that claims to have a leader. Its ping, or its leader's last message, may have
    /// been delayed since before the recovery, so it is no proof.
    pub(super) fn probe_rival(&mut self, raft: &Raft, message: &Message, ping: &Ping) {
        if !ping.is_caught_up || !is_rival(raft, message, ping) {
            return;
        }
        self.probe(raft, message.from, ping);
        // The rival does not know the newer members, which could form a majority. The copies name
        // no recipient, so they are not forwarded again.
        let own = raft.config().id.replica;
        if message.to.replica == own {
            for member in raft.membership().members.iter().filter(|member| member.id != own) {
                let ping = Ping { target: member.address.clone(), ..ping.clone() };
                let copy = Message { to: ANYONE, body: Body::Ping(ping.into()), ..message.clone() };
                self.network.send(&member.address, copy.into());
            }
        }
    }

    /// Sends a ping in the opposite direction of `ping`.
    fn probe(&mut self, raft: &Raft, to: MemberId, ping: &Ping) {
        self.has_probed = true;
        let probe = Ping {
            source: ping.target.clone(),
            target: ping.source.clone(),
            is_caught_up: raft.leader().is_some(),
            settings_hash: raft.membership().settings_hash,
            predecessor: raft.membership().predecessor,
            ..Ping::default()
        };
        self.network.send(&ping.source, raft.message(to, Body::Ping(probe.into())));
    }

    /// Fails if `reply` answers a ping of this cluster, and comes from the leader of a rival.
    pub(super) fn check_no_rival(
        &self,
        raft: &Raft,
        reply: &Message,
        ping: &Ping,
    ) -> Result<(), FatalCause> {
        let is_fresh = self.has_probed && ping.settings_hash == raft.membership().settings_hash;
        if is_fresh && ping.is_caught_up && is_rival(raft, reply, ping) {
            return Err(FatalCause::PredecessorRunning { peer: reply.from.replica });
        }
        Ok(())
    }
}

/// Of two replacements, the later one has the higher term. It alone stops, so that the two do not
/// probe each other forever.
fn is_rival(raft: &Raft, message: &Message, ping: &Ping) -> bool {
    let Some(predecessor) = raft.membership().predecessor else {
        return false;
    };
    let own = raft.config().cluster;
    let is_earlier = (message.term, message.cluster) < (raft.term(), own);
    message.cluster != own
        && (message.cluster == predecessor || ping.predecessor == Some(predecessor) && is_earlier)
}
