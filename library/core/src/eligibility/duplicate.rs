//! Stops a cluster that duplicates another one.
//!
//! An initial member that has lost its disk can bootstrap a second cluster, which other members
//! may join. The leader of the original cluster still sends heartbeats to that member:
//!
//! ```text
//!   3 -> 1   heartbeat of an older instance, for the lost data directory of 1
//!   1 -> 2   Duplicate, after which 2 stops, and then 1
//! ```

use alloc::vec::Vec;

use crate::message::Body;
use crate::raft::Common;
use crate::{Member, Message, RaftEvent, ReplicaId};

/// How often a replica notifies the other members before it stops, because messages may be lost.
const NOTIFICATIONS: u32 = 4;

impl Common {
    /// Checks whether a message from another instance shows that this cluster is its duplicate.
    pub(crate) fn check_duplicate(&mut self, message: &Message) {
        let has_bootstrapped = !self.config.has_joined && !self.config.is_restored;
        let instances = self.instance().zip(message.instance);
        let is_younger = instances.is_some_and(|(own, other)| own.created > other.created);
        // Age alone never decides, because either clock may have been wrong.
        let is_replaced = message.body.is_from_leader()
            && message
                .to_directory_id
                .is_some_and(|id| id != self.config.directory_id);
        // The other cluster has the same evidence against this one, unless it has a member and
        // a history of changes that this one lacks.
        let own = self.log.membership();
        let is_rebound = |sender: &Member| !sender.matches_directory(message.from_directory_id);
        let is_mutual = own.member(message.from).is_some_and(is_rebound)
            || (own.members.len() > 1 && own.version >= message.bound_in);
        if has_bootstrapped && is_younger && is_replaced && !is_mutual {
            self.found_original(message.from);
        }
    }

    /// Handles evidence that `peer` belongs to the original of this cluster.
    pub(crate) fn found_original(&mut self, peer: ReplicaId) {
        let members = self.log.membership().members.iter().map(|member| member.id);
        let others = Vec::from_iter(members.filter(|id| *id != self.config.id));
        // Wait for the evidence to repeat, so that no single message stops a whole cluster.
        if self.duplicate_evidence > 0 {
            for id in &others {
                self.send(*id, Body::Duplicate(peer));
            }
        }
        if others.is_empty() || self.duplicate_evidence >= NOTIFICATIONS {
            self.out.events.push(RaftEvent::Duplicate(peer));
        } else {
            self.duplicate_evidence += 1;
        }
    }

    /// Handles another member's notification that this cluster is a duplicate.
    pub(crate) fn handle_duplicate(&mut self, message: &Message, peer: ReplicaId) {
        if self.shares_instance(message) {
            self.out.events.push(RaftEvent::Duplicate(peer));
        }
    }
}
