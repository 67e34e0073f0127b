//! The messages that a replica accepts (rule 7), and the data directory of each peer (rule 13).

use super::boot::is_later;
use crate::message::Body;
use crate::raft::Common;
use crate::{IgnoreReason, Membership, Message, ReplicaId, codec_struct};

/// The directory id and the present start of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    directory_id: u64,
    /// The latest start that was heard of, or zero before the first message.
    boot: u64,
}

codec_struct! {
    Peer { directory_id, boot }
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
        let sender = Peer {
            directory_id: message.from_directory_id,
            boot: message.boot,
        };
        let known = self.peers.get(&message.from).copied();
        let before = known.unwrap_or(sender);
        if sender.directory_id != before.directory_id {
            return Err(IgnoreReason::SenderDirectoryId);
        }
        if message
            .to_directory_id
            .is_some_and(|directory_id| directory_id != config.directory_id)
        {
            return Err(IgnoreReason::RecipientDirectoryId);
        }
        let is_restart = before.boot > 0 && is_later(sender.boot, before.boot);
        let is_former = before.boot > 0 && is_later(before.boot, sender.boot);
        // Two replicas could otherwise wait for each other to take a new number.
        if is_former && !matches!(message.body, Body::LaterStart(_)) {
            return Err(IgnoreReason::FormerBoot);
        }
        let is_news = known != Some(sender) && !is_former;
        if is_news && self.log.membership().member(message.from).is_some() {
            self.peers.insert(message.from, sender);
        }
        Ok(is_restart)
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
            let known = self.peers.get(&member.id).map(|peer| peer.directory_id);
            if member.id != self.config.id && known != Some(directory_id) {
                let peer = Peer {
                    directory_id,
                    boot: 0,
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
        self.peers.get(&id).map(|peer| peer.boot)
    }
}
