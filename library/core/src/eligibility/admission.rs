//! Decides which messages a replica accepts, and tracks the data directory of each peer.
//!
//! A member may have been bound to a new data directory while this replica was offline. Its
//! messages must still be accepted, because it may be the only replica that can be elected. Each
//! message therefore carries the version of the membership that binds its sender, and the higher
//! version wins.

use super::incarnation::is_later;
use crate::message::Body;
use crate::raft::Common;
use crate::{IgnoreReason, Membership, Message, ReplicaId};

/// The data directory and the current incarnation of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    directory_id: u64,
    /// The highest incarnation number seen, or zero before the first message.
    incarnation: u64,
    /// The highest [`Message::bound_in`] seen from this directory.
    bound_in: u64,
}

impl Common {
    pub(crate) fn check_recipient(&self, message: &Message) -> Result<(), IgnoreReason> {
        let config = &self.config;
        let recipient = (message.cluster, message.to);
        if recipient != (config.cluster, config.id) || message.from == config.id {
            return Err(IgnoreReason::RecipientMismatch);
        }
        let instances = self.instance().zip(message.instance);
        if instances.is_some_and(|(own, other)| own != other) {
            return Err(IgnoreReason::InstanceMismatch);
        }
        Ok(())
    }

    /// Checks whether a message is accepted, and returns whether its sender has restarted.
    ///
    /// The sender does not have to be a known member, because it may have been added recently and
    /// may even be the leader.
    pub(crate) fn admit(&mut self, message: &Message) -> Result<bool, IgnoreReason> {
        self.check_recipient(message)?;
        let known = self.peers.get(&message.from).copied();
        let is_same = |peer: &Peer| peer.directory_id == message.from_directory_id;
        if known.is_some_and(|peer| !is_same(&peer) && !self.is_displaced(&peer, message)) {
            return Err(IgnoreReason::SenderDirectoryId);
        }
        let known = known.filter(is_same);
        let bound_in = message.bound_in.max(known.map_or(0, |peer| peer.bound_in));
        let sender = Peer {
            directory_id: message.from_directory_id,
            incarnation: message.incarnation,
            // A leader has all committed memberships, so no peer has newer bindings.
            bound_in: if self.leads() { 0 } else { bound_in },
        };
        let before = known.unwrap_or(sender);
        if self.is_for_another_directory(message) {
            return Err(IgnoreReason::RecipientDirectoryId);
        }
        let is_restart = before.incarnation > 0 && is_later(sender.incarnation, before.incarnation);
        let is_former = before.incarnation > 0 && is_later(before.incarnation, sender.incarnation);
        // Without this exception, two replicas with stale numbers could ignore each other forever.
        if is_former && !matches!(message.body, Body::LaterIncarnation(_)) {
            return Err(IgnoreReason::StaleIncarnation);
        }
        let is_news = known != Some(sender) && !is_former;
        if is_news && self.log.membership().member(message.from).is_some() {
            self.peers.insert(message.from, sender);
        }
        Ok(is_restart)
    }

    /// A vote request without a directory id may come from an initial member that has missed the
    /// bindings. It is then addressed to the initial member with this id, so a replica that joined
    /// later must not respond.
    fn is_for_another_directory(&self, message: &Message) -> bool {
        match message.to_directory_id {
            Some(directory_id) => directory_id != self.config.directory_id,
            None => self.config.has_joined && matches!(message.body, Body::RequestVote(_)),
        }
    }

    /// Returns whether the sender's directory has replaced the one in `peer`. A delayed message
    /// from an earlier directory has a lower version. Versions are comparable only within one
    /// instance.
    fn is_displaced(&self, peer: &Peer, message: &Message) -> bool {
        let known_in = peer.bound_in.max(self.log.membership().version);
        let own = self.latest_instance();
        let is_comparable = own.is_none() || own == message.instance;
        is_comparable && message.bound_in > known_in && !self.leads()
    }

    fn leads(&self) -> bool {
        self.leader == Some(self.config.id)
    }

    /// Reverts to the bindings in the local membership, because a candidate or a leader must not
    /// count any other directory.
    pub(crate) fn forget_newer_bindings(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.bound_in = 0);
        self.update_peers(&self.log.membership().clone());
    }

    /// Returns the version of the latest membership if it binds this directory, and zero otherwise.
    pub(crate) fn bound_in(&self) -> u64 {
        let membership = self.log.membership();
        if self.is_bound_by(membership) {
            membership.version
        } else {
            0
        }
    }

    pub(crate) fn is_bound_by(&self, membership: &Membership) -> bool {
        let own = membership.member(self.config.id);
        own.is_some_and(|it| it.directory_id == Some(self.config.directory_id))
    }

    /// Updates the known peers for a membership that takes effect. A removed member may be added
    /// again with another data directory.
    pub(crate) fn update_peers(&mut self, membership: &Membership) {
        self.peers.retain(|id, _| membership.member(*id).is_some());
        for member in &membership.members {
            let Some(directory_id) = member.directory_id else {
                continue;
            };
            let stays = |peer: &Peer| {
                peer.directory_id == directory_id || peer.bound_in > membership.version
            };
            if member.id != self.config.id && !self.peers.get(&member.id).is_some_and(stays) {
                let peer = Peer {
                    directory_id,
                    incarnation: 0,
                    bound_in: 0,
                };
                self.peers.insert(member.id, peer);
            }
        }
    }

    /// Returns the directory id of this replica or of a peer, if it is known.
    pub(crate) fn directory_id_of(&self, id: ReplicaId) -> Option<u64> {
        if id == self.config.id {
            return Some(self.config.directory_id);
        }
        self.peers.get(&id).map(|peer| peer.directory_id)
    }

    /// Returns the current incarnation number of a peer, if it is known.
    pub(crate) fn incarnation_of(&self, id: ReplicaId) -> Option<u64> {
        self.peers.get(&id).map(|peer| peer.incarnation)
    }
}
