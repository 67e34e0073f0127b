//! The messages that a replica accepts (rule 7), and the data directory of each peer (rule 13).
//!
//! A member may have got another data directory while this replica was away. This replica must still hear it: that member may be the
//! only one that can be elected. So each message names the membership that binds its sender, and the newer one wins.

use super::boot::is_later;
use crate::message::Body;
use crate::raft::Common;
use crate::{IgnoreReason, Membership, Message, ReplicaId, codec_struct};

/// The directory id and the present start of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    directory_id: u64,
    /// The latest start that was heard of, or zero before the first message.
    incarnation: u64,
    /// The newest [`Message::bound_in`] of this directory.
    bound_in: u64,
}

codec_struct! {
    Peer { directory_id, incarnation, bound_in }
}

impl Common {
    /// Checks whether a message may be handled. Returns whether its sender has restarted since its last message.
    ///
    /// The sender need not be a member as far as this replica knows: it may have been added since, and may even lead.
    ///
    /// Only the latest start of a sender counts (`boot.rs`).
    pub(crate) fn admit(&mut self, message: &Message) -> Result<bool, IgnoreReason> {
        let config = &self.config;
        let recipient = (message.cluster, message.to);
        if recipient != (config.cluster, config.id) || message.from == config.id {
            return Err(IgnoreReason::OtherRecipient);
        }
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
            // A leader has all committed memberships, so nobody knows better.
            bound_in: if self.leads() { 0 } else { bound_in },
        };
        let before = known.unwrap_or(sender);
        if self.is_for_another_directory(message) {
            return Err(IgnoreReason::RecipientDirectoryId);
        }
        let is_restart = before.incarnation > 0 && is_later(sender.incarnation, before.incarnation);
        let is_former = before.incarnation > 0 && is_later(before.incarnation, sender.incarnation);
        // Two replicas could otherwise wait for each other to take a new number.
        if is_former && !matches!(message.body, Body::LaterIncarnation(_)) {
            return Err(IgnoreReason::StaleIncarnation);
        }
        let is_news = known != Some(sender) && !is_former;
        if is_news && self.log.membership().member(message.from).is_some() {
            self.peers.insert(message.from, sender);
        }
        Ok(is_restart)
    }

    /// A candidate that names no directory may be an initial member that has missed the bindings. It then asks the initial member with
    /// this id. A replica that has joined must not vote in that one's place.
    fn is_for_another_directory(&self, message: &Message) -> bool {
        match message.to_directory_id {
            Some(directory_id) => directory_id != self.config.directory_id,
            None => self.config.has_joined && matches!(message.body, Body::RequestVote(_)),
        }
    }

    /// Whether the sender's directory has taken the place of this peer's. A late message of a former directory has an older version.
    fn is_displaced(&self, peer: &Peer, message: &Message) -> bool {
        let known_in = peer.bound_in.max(self.log.membership().version);
        message.bound_in > known_in && !self.leads()
    }

    fn leads(&self) -> bool {
        self.leader == Some(self.config.id)
    }

    /// Goes back to the data directories of the own membership. A candidate or a leader must count no other.
    pub(crate) fn forget_newer_bindings(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.bound_in = 0);
        self.update_peers(&self.log.membership().clone());
    }

    /// Returns the version of the newest membership, if that binds this replica to a directory that may be another one's successor.
    ///
    /// An initial member's first directory says zero. Wiped members may have begun a second group, which must displace nobody.
    pub(crate) fn bound_in(&self) -> u64 {
        let membership = self.log.membership();
        let is_successor = self.config.has_joined || self.replaced_in.is_some();
        if is_successor && self.is_bound_by(membership) {
            membership.version
        } else {
            0
        }
    }

    pub(crate) fn is_bound_by(&self, membership: &Membership) -> bool {
        let own = membership.member(self.config.id);
        own.is_some_and(|it| it.directory_id == Some(self.config.directory_id))
    }

    /// Updates the known peers for a membership that comes into force.
    ///
    /// Rule 13: a member's data directory is the one that it is bound to. A replica that was removed may come back with
    /// another.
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

    /// Returns the present start of a peer, if it is known.
    pub(crate) fn boot_of(&self, id: ReplicaId) -> Option<u64> {
        self.peers.get(&id).map(|peer| peer.incarnation)
    }
}
