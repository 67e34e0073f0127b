//! Inspects an initial member before it starts, so that an application can decide whether to
//! restore a backup.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use little_raft_core::{Member, ReplicaId};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::storage::Storage;
use little_raft_node::{CORRUPT_DATA, WalStorage};

use super::Builder;
use crate::client::RemotePeers;

/// A replica that is configured to bootstrap a cluster, and has not started yet.
pub struct InitialMember {
    /// The replica's id.
    pub id: ReplicaId,
    /// All initial members.
    pub members: Vec<Member>,
    /// The cluster token.
    pub token: String,
    /// Whether a member file shows that the replica has had data.
    pub has_member_file: bool,
    log_dir: PathBuf,
    state: Vec<PathBuf>,
    addresses: BTreeSet<String>,
    peers: RemotePeers,
}

impl<M: RawStateMachine> Builder<M> {
    /// Returns the directory that contains the replica's log and state.
    pub fn member_dir(&self) -> PathBuf {
        self.member_paths().0
    }

    /// Describes this replica as an initial member. Returns `None` if it is joining or has a custom
    /// storage, or if its member list or member file will prevent it from starting. Drop the
    /// result before starting the replica, because it shares the transport.
    pub fn initial_member(&self) -> Option<InitialMember> {
        let is_listed = self.members.iter().any(|member| member.id == self.id);
        if self.joins || self.bootstrap.wait_to_be_added || self.has_custom_storage || !is_listed {
            return None;
        }
        let file = self.plan_repairs().map(|repairer| repairer.member_file());
        let file = file.transpose().ok()?.flatten();
        Some(InitialMember {
            id: self.id,
            members: self.members.clone(),
            token: self.bootstrap.token.clone(),
            has_member_file: self.plan_repairs().is_some_and(|it| it.has_member_file()),
            log_dir: self.chosen_data_dir(),
            state: self.member_paths().1,
            addresses: self.plan_bootstrap().known_addresses(file.as_ref()),
            peers: self.peers_through(self.transport().ok()?),
        })
    }
}

impl InitialMember {
    /// Returns whether the member has no log, no state, and no data that a repair has moved aside.
    /// Unreadable files count as data.
    pub fn is_empty(&self) -> bool {
        matches!(WalStorage::new(&self.log_dir).identity(), Ok(None))
            && !has_log_segments(&self.log_dir)
            && is_missing_or_empty(&self.log_dir.join(CORRUPT_DATA))
            && self.state.iter().all(|path| is_missing_or_empty(path))
    }

    /// Returns whether a reachable peer with the same token has, or has had, a leader.
    pub fn finds_cluster(&self) -> bool {
        let peers = self
            .peers
            .probe(&self.addresses, little_raft_node::SLOW_PROBE);
        let mut started = peers
            .iter()
            .filter(|peer| peer.has_leader || peer.instance.is_some());
        started.any(|peer| little_raft_node::is_token_of(peer.cluster, &self.token, &peers))
    }
}

/// Detects a log that has lost its identity file.
fn has_log_segments(dir: &Path) -> bool {
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names = files.filter_map(|file| file.file_name().into_string().ok());
    names.any(|name| name.strip_suffix(".log").is_some_and(is_number))
}

fn is_missing_or_empty(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut files) => files.next().is_none(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}
