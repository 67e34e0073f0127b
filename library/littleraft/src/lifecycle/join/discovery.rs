//! What a replica learns about others, from its member file, from pings and from replies.
//!
//! Addresses and volumes are reused, so a cluster that lists this host may not be the intended one.
//! An empty replica only follows a cluster that is [related](Applicant::may_follow) to its
//! settings.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use littleraft_core::join::{JoinOutcome, JoinRejection};
use littleraft_core::message::Ping;
use littleraft_core::{Instant, Member, MemberId, Membership, ReplicaId};

use super::applicant::Applicant;
use crate::config::addresses::address_hashes;
use crate::error::JoinCause;

/// The maximum number of remembered contacts, and of ignored clusters that are logged.
const CONTACTS_MAX: usize = 16;
/// The maximum number of remembered replies.
pub(super) const PEERS_MAX: usize = 256;
/// The time after which a reply is forgotten.
const REPLY_LIFETIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Discovery {
    pub(super) former: FormerCluster,
    /// The latest addresses from which a member has pinged this replica.
    pub(super) contacts: VecDeque<String>,
    /// The unrelated clusters that have been logged.
    ignored: BTreeSet<u64>,
    pub(super) replies: BTreeMap<ReplicaId, Reply>,
}

/// The cluster in the member file, whose members may have its data.
#[derive(Default)]
pub(super) struct FormerCluster {
    pub(super) members: Vec<Member>,
    file: PathBuf,
    /// Its id, if the replica may rejoin it. Otherwise, the file only blocks a bootstrap.
    followed: Option<u64>,
}

/// The latest reply of a peer.
pub(super) struct Reply {
    pub(super) directory_id: u64,
    pub(super) outcome: JoinOutcome,
    received_at: Instant,
}

impl FormerCluster {
    /// Takes the membership from the member `file`. `is_repairing` means that the data directory is
    /// empty because of an unfinished repair.
    pub(super) fn new(
        own: &Applicant,
        membership: &Membership,
        file: PathBuf,
        is_repairing: bool,
    ) -> Self {
        let mut members = membership.members.clone();
        let is_followed =
            is_repairing || own.may_follow(membership.settings_hash, &address_hashes(&members));
        members.retain(|member| member.directory_id.is_some());
        Self { members, file, followed: is_followed.then_some(membership.cluster) }
    }

    pub(super) fn followed_members(&self) -> &[Member] {
        if self.followed.is_some() { &self.members } else { &[] }
    }
}

impl Discovery {
    /// Remembers the sender of a ping. Returns a warning if its cluster is new and unrelated.
    pub(super) fn handle_ping(
        &mut self,
        own: &Applicant,
        cluster: u64,
        ping: Ping,
    ) -> Option<String> {
        if self.former.followed == Some(cluster)
            || own.may_follow(ping.settings_hash, &ping.address_hashes)
        {
            self.contacts.retain(|known| *known != ping.source);
            self.contacts.push_front(ping.source);
            self.contacts.truncate(CONTACTS_MAX);
            return None;
        }
        (self.ignored.len() < CONTACTS_MAX && self.ignored.insert(cluster)).then(|| {
            format!(
                "ignoring cluster {cluster:x} at {}, which pings this address but does not \
                 match this replica's settings; to enter that cluster, start with `join`",
                ping.source
            )
        })
    }

    pub(super) fn record_reply(&mut self, now: Instant, from: MemberId, outcome: JoinOutcome) {
        if self.replies.len() < PEERS_MAX || self.replies.contains_key(&from.replica) {
            let reply = Reply { directory_id: from.directory_id, outcome, received_at: now };
            self.replies.insert(from.replica, reply);
        }
    }

    pub(super) fn forget_old_replies(&mut self, now: Instant) {
        self.replies.retain(|_, reply| now < reply.received_at + REPLY_LIFETIME);
    }

    /// Returns the most informative rejection. A leader's is more specific than a follower's.
    pub(super) fn rejection(&self) -> Option<(ReplicaId, JoinRejection)> {
        let rejections = self.replies.iter().filter_map(|(by, reply)| match &reply.outcome {
            JoinOutcome::Rejected(reason) => Some((*by, reason.clone())),
            _ => None,
        });
        rejections.max_by_key(|(_, reason)| match reason {
            JoinRejection::NotListed => 3,
            _ if reason.is_permanent() => 4,
            JoinRejection::StillActive => 2,
            JoinRejection::InProgress => 1,
            _ => 0,
        })
    }

    /// Checks that all other members of the former cluster have replied that they are empty.
    pub(super) fn check_former_members(&self, own: ReplicaId) -> Result<(), JoinCause> {
        let may_have_data = |id: &ReplicaId| {
            let outcome = self.replies.get(id).map(|reply| &reply.outcome);
            let is_empty = matches!(outcome, Some(JoinOutcome::NoCluster { .. }));
            *id != own && !(is_empty && self.former.followed.is_some())
        };
        let former: Vec<_> =
            self.former.members.iter().map(|member| member.id).filter(may_have_data).collect();
        if !former.is_empty() {
            return Err(JoinCause::FormerMembers(former, self.former.file.clone()));
        }
        Ok(())
    }
}
