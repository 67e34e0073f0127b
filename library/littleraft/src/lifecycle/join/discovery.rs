//! The clusters that a replica finds through its member file and through pings.
//!
//! Addresses and volumes are reused, so a cluster that lists this host may not be the intended one.
//! An empty replica only follows a cluster that is [related](super::Settings::is_related) to its
//! settings.

use std::path::PathBuf;

use littleraft_core::message::Ping;
use littleraft_core::{Instant, Member, Membership};

use super::joiner::Joiner;
use crate::config::addresses::address_hashes;

/// The maximum number of remembered contacts, and of ignored clusters that are logged.
const CONTACTS_MAX: usize = 16;

/// The cluster in the member file, whose members may have its data.
#[derive(Default)]
pub(super) struct FormerCluster {
    id: u64,
    pub(super) members: Vec<Member>,
    pub(super) file: PathBuf,
    /// Whether the replica may rejoin it. Otherwise, the file only blocks a bootstrap.
    pub(super) is_followed: bool,
}

impl FormerCluster {
    pub(super) fn followed_members(&self) -> &[Member] {
        if self.is_followed { &self.members } else { &[] }
    }
}

impl Joiner {
    /// Adds the membership from the member `file`. `is_repairing` means that the data directory is
    /// empty because of an unfinished repair.
    pub(crate) fn remember(&mut self, membership: &Membership, file: PathBuf, is_repairing: bool) {
        let mut members = membership.members.clone();
        let addresses = address_hashes(&members);
        members.retain(|member| member.directory_id.is_some());
        self.former = FormerCluster {
            id: membership.cluster,
            members,
            file,
            is_followed: is_repairing || self.may_follow(membership.settings_hash, &addresses),
        };
    }

    pub(super) fn handle_ping(&mut self, now: Instant, cluster: u64, ping: Ping) {
        self.bootstrap.handle_ping(now, &ping);
        let is_former = self.former.is_followed && self.former.id == cluster;
        if is_former || self.may_follow(ping.settings_hash, &ping.address_hashes) {
            self.contacts.retain(|known| *known != ping.source);
            self.contacts.push_front(ping.source);
            self.contacts.truncate(CONTACTS_MAX);
        } else if self.ignored.len() < CONTACTS_MAX && self.ignored.insert(cluster) {
            self.warnings.push(format!(
                "ignoring cluster {cluster:016x} at {}, which lists this address but does not \
                 match this replica's settings; to enter that cluster, start with `join`",
                ping.source
            ));
        }
    }

    /// Returns whether join requests may be sent to a cluster with these hashes. That is always
    /// safe if the requests contain a cluster id, because any other cluster rejects them.
    fn may_follow(&self, settings_hash: u64, address_hashes: &[u64]) -> bool {
        self.cluster() != 0 || self.settings.is_related(settings_hash, address_hashes)
    }
}
