//! Determines which cluster a starting replica belongs to. The decision itself is a pure function
//! in the engine, and this module collects its facts and carries it out.

use std::time::Duration;

use little_raft_core::{Identity, Member};
use little_raft_engine::error::StartError;
use little_raft_engine::identity::{cluster_id, is_bootstrapped_by};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::startup_decision::{Decision, Directory, PeerReply, Settings, decide};
use little_raft_engine::storage::Storage;

use super::Builder;
use crate::heal::{Discovery, Healing, MemberFile, unix_time};
use crate::random::random;

/// How long a sole initial member listens for members that have joined since its first start.
const LISTEN: Duration = Duration::from_secs(3);
/// A bootstrap timeout of 100 years, which never expires in practice.
const WAIT_FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

impl<M: RawStateMachine> Builder<M> {
    /// Returns the identity to open the storage with, and the updated member file.
    pub(super) fn identify(
        &mut self,
        storage: &dyn Storage,
        machine: &M,
    ) -> Result<(Identity, Option<MemberFile>), StartError> {
        let file = self.healing.as_ref().map(Healing::member_file);
        let mut file = file.transpose()?.flatten();
        // Any of the other initial members may still have the data of the existing cluster.
        self.bootstrap.wait_for_all |= file.is_some();
        let stored = storage.identity()?;
        let directory = Directory::of(stored.as_ref(), machine)?;
        let discovery = self.discovery(file.as_ref());
        let peers = if self.needs_peers(directory, file.is_some()) {
            discovery.probe(self.probe_timeout)
        } else {
            Vec::new()
        };
        let decision = decide(&discovery.facts(directory, file.as_ref(), &peers));
        let (cluster, initial_members) = match decision {
            Decision::Resume | Decision::Bootstrap => self.configured_cluster(stored),
            Decision::Join => (self.join_cluster()?, Vec::new()),
            Decision::Rejoin(cluster) => (cluster, Vec::new()),
            Decision::ForeignState => return Err(StartError::ForeignState),
            Decision::FormerMember => return Err(self.former_member(file)),
        };
        let identity = Identity {
            cluster,
            replica: self.id,
            directory_id: random(),
            initial_members,
            incarnation: 0,
        };
        if let Decision::Rejoin(_) = decision {
            self.report_rejoin(cluster, directory, &peers, file.is_some());
            file = file.or_else(|| MemberFile::from_peers(&identity, &peers));
        }
        let has_lost_log = directory != Directory::Log;
        if let Some(file) = file
            .as_mut()
            .filter(|file| has_lost_log && !file.is_repairing())
        {
            file.begin_repair("its data directory was empty".into(), unix_time(), None);
        }
        Ok((identity, file))
    }

    /// Returns the peers to query: those in the settings, and those in the member file. A replica
    /// that is configured to join may have been moved to another cluster, so it omits the latter.
    pub(super) fn discovery(&self, file: Option<&MemberFile>) -> Discovery {
        let own = self.members.iter().find(|member| member.id == self.id);
        let address = self.address.as_ref().or(own.map(|own| &own.address));
        let settings = Settings {
            id: self.id,
            address: address.cloned().unwrap_or_default(),
            token: self.bootstrap.token.clone(),
            initial_members: (!self.joins).then(|| self.members.clone()),
        };
        let former = file.filter(|_| !self.joins).into_iter();
        let members = self
            .members
            .iter()
            .chain(former.flat_map(MemberFile::others));
        let others = members.filter(|member| member.id != self.id);
        let addresses = others.map(|member| &member.address).chain(&self.join_at);
        Discovery {
            settings,
            addresses: addresses.cloned().collect(),
            foreign_peers: self.foreign_peers.clone(),
            peers: self.peers_through(self.dialer().without_reuse()),
        }
    }

    fn needs_peers(&self, directory: Directory, has_member_file: bool) -> bool {
        match directory {
            Directory::Log => false,
            Directory::StateOnly(_) => true,
            Directory::Empty => self.healing_options.enabled && (!self.joins || has_member_file),
        }
    }

    /// Returns the cluster id and the initial members, which the storage checks against the
    /// `stored` identity. Equivalent addresses are returned exactly as they were stored.
    fn configured_cluster(&self, stored: Option<Identity>) -> (u64, Vec<Member>) {
        let token = &self.bootstrap.token;
        match stored {
            Some(stored) if self.joins || stored.initial_members.is_empty() => {
                (stored.cluster, Vec::new())
            }
            Some(stored) if is_bootstrapped_by(&stored, token, &self.members) => {
                (stored.cluster, stored.initial_members)
            }
            _ => (cluster_id(token, &self.members), self.members.clone()),
        }
    }

    /// Returns how long an initial member without data waits for an existing cluster, if that
    /// differs from the default.
    pub(super) fn bootstrap_wait(&self, identity: &Identity) -> Option<Duration> {
        let is_alone = identity.initial_members.len() == 1;
        let wait = if is_alone { LISTEN } else { WAIT_FOREVER };
        self.bootstrap.wait_for_all.then_some(wait)
    }

    fn report_rejoin(
        &self,
        cluster: u64,
        directory: Directory,
        peers: &[PeerReply],
        has_member_file: bool,
    ) {
        let text = format!("this member has no log, and is rejoining cluster {cluster:016x}");
        // A joining member rejoins only if its peers are down or belong to a duplicate.
        let is_running = |peer: &PeerReply| peer.cluster == cluster && peer.has_leader;
        let file = self.healing.as_ref().filter(|_| has_member_file);
        let hint = match file.map(Healing::member_file_path) {
            _ if !self.joins && peers.iter().any(is_running) => String::new(),
            Some(path) => format!(
                "; waiting for the other members; to bootstrap a new, empty cluster instead, \
                 delete the data directory and {}",
                path.display()
            ),
            None if directory == Directory::Empty => {
                "; waiting for the other members; to bootstrap a new, \
                empty cluster instead, stop them and delete the data directory"
                    .into()
            }
            None => "; waiting for the other members; if there are none, stop this member and \
                     recover the cluster from its state"
                .into(),
        };
        tracing::warn!(id = %self.id, "{text}{hint}");
    }

    fn former_member(&self, file: Option<MemberFile>) -> StartError {
        let found = self.healing.as_ref().zip(file);
        let (healing, file) = found.expect("a former member should have a member file");
        StartError::FormerMember {
            id: file.identity.replica,
            cluster: file.identity.cluster,
            member_file: healing.member_file_path(),
        }
    }
}
