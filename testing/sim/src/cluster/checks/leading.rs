//! A leader commits an entry as soon as it knows that a quorum has it, and steps down when no quorum answers (rule 6).

use std::collections::BTreeMap;

use little_raft::cluster::{Membership, Message, ReplicaId};
use little_raft::status::State;
use little_raft_core::message::{AppendOutcome, Body};

use super::quorum::has_quorum;
use super::{Known, Step};
use crate::clock::MILLI;
use crate::report::{Violation, ensure};

/// A leader without contact steps down before this time. It is longer than the longest election timeout and heartbeat
/// together.
const PATIENCE: u64 = 800 * MILLI;

/// The leader's knowledge of a member.
#[derive(Clone, Copy, Debug)]
struct Peer {
    id: ReplicaId,
    boot: u64,
    heard: u64,
    matched: u64,
}

/// The replies that a replica has received since it leads.
#[derive(Debug)]
struct Reign {
    term: u64,
    boot: u64,
    /// The members in the order of the leader's membership.
    peers: Vec<Peer>,
}

#[derive(Debug, Default)]
pub(super) struct Leading {
    reigns: BTreeMap<ReplicaId, Reign>,
    /// The latest start of the second replica that the first has heard of. It ignores earlier ones.
    starts: BTreeMap<(ReplicaId, ReplicaId), u64>,
}

impl Leading {
    /// Notes that a replica has started. It has heard of nobody.
    pub(super) fn started(&mut self, id: ReplicaId) {
        self.starts.retain(|(by, _), _| *by != id);
    }

    /// Notes that a replica has another data directory. Its starts have numbers of their own.
    pub(super) fn renewed(&mut self, id: ReplicaId) {
        self.starts.retain(|(_, of), _| *of != id);
        let peers = self.reigns.values_mut().flat_map(|leadership| &mut leadership.peers);
        peers.filter(|peer| peer.id == id).for_each(|peer| peer.matched = 0);
    }

    /// Notes a message that arrives. A replica remembers the starts only of those that it knows as members.
    pub(super) fn heard(&mut self, now: u64, message: &Message, is_known: bool) {
        let pair = (message.to, message.from);
        let latest = self.starts.get(&pair);
        // The numbers of starts form a circle: a forged one may have led a replica around its end.
        if latest.is_some_and(|latest| message.boot.wrapping_sub(*latest) >= 1 << 63) {
            return;
        }
        if is_known {
            self.starts.insert(pair, message.boot);
        }
        let Some(reign) = self.reigns.get_mut(&message.to) else {
            return;
        };
        let mut peers = reign.peers.iter_mut();
        let Some(peer) = peers.find(|peer| peer.id == message.from) else {
            return;
        };
        if message.boot != peer.boot {
            // A restarted follower may have lost entries that were not durable.
            (peer.boot, peer.matched) = (message.boot, 0);
        }
        if let Body::AppendEntriesReply(reply) = &message.body
            && reign.term == message.term
        {
            peer.heard = now;
            if let AppendOutcome::Matched(index) = reply.outcome {
                peer.matched = peer.matched.max(index);
            }
        }
    }

    pub(super) fn stepped(&mut self, step: &Step<'_>, known: &Known) -> Result<(), Violation> {
        if step.raft.state() != State::Leader {
            self.reigns.remove(&step.id);
            return Ok(());
        }
        let (term, boot) = (step.raft.term(), known.boot);
        let reign = self.reigns.entry(step.id).or_insert(Reign {
            term,
            boot,
            peers: Vec::new(),
        });
        if (reign.term, reign.boot) != (term, boot) {
            (reign.term, reign.boot) = (term, boot);
            reign.peers.clear();
        }
        reign.know(step.now, step.raft.membership());
        reign.commits_at_once(step)?;
        reign.has_contact(step, known)
    }
}

impl Reign {
    /// Notes the members. A new member counts as heard.
    fn know(&mut self, now: u64, membership: &Membership) {
        let ids = membership.members.iter().map(|member| member.id);
        if ids.clone().eq(self.peers.iter().map(|peer| peer.id)) {
            return;
        }
        let new = |id| Peer {
            id,
            boot: 0,
            heard: now,
            matched: 0,
        };
        let peers = ids.map(|id| self.peer(id).copied().unwrap_or(new(id)));
        self.peers = peers.collect();
    }

    fn peer(&self, id: ReplicaId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    fn commits_at_once(&self, step: &Step<'_>) -> Result<(), Violation> {
        let raft = step.raft;
        let last = raft.last().index;
        let has = |id, index| match id == step.id {
            true => raft.durable() >= index,
            false => self
                .peer(id)
                .is_some_and(|peer| (index..=last).contains(&peer.matched)),
        };
        let is_open =
            |index: u64| index > raft.committed() && raft.term_at(index) == Some(raft.term());
        let known = self.peers.iter().map(|peer| peer.matched);
        let late = known
            .chain([raft.durable()])
            .find(|&index| is_open(index) && has_quorum(raft.membership(), |id| has(id, index)));
        ensure(late.is_none(), "commits at once", || {
            let id = step.id;
            format!("{id} has not committed {late:?}, which it knows a quorum to have")
        })
    }

    /// Checks that a quorum has answered. The leader counts from when it sent the request, which is earlier than the
    /// answer.
    fn has_contact(&self, step: &Step<'_>, known: &Known) -> Result<(), Violation> {
        let now = step.now;
        let is_awake = now.saturating_sub(known.awake_since) > 20 * MILLI;
        let has_answered = |peer: &Peer| peer.heard + PATIENCE >= now;
        let is_heard = |id| id == step.id || self.peer(id).is_some_and(has_answered);
        let has_contact = has_quorum(step.raft.membership(), is_heard);
        ensure(has_contact || !is_awake, "contact", || {
            let (id, millis) = (step.id, PATIENCE / MILLI);
            format!("{id} leads on, though no quorum has answered it for {millis} ms")
        })
    }
}
