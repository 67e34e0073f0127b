//! Lets a member without a log find its cluster among its peers.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use littleraft_core::Input;
use littleraft_engine::EngineInput;
use littleraft_engine::error::StopReason;
use littleraft_engine::raw::RawStateMachine;

use super::decision::{Directory, Facts, is_in_wrong_cluster, original_of};
use super::{Bootstrap, Stored};
use crate::input::NodeInput;
use crate::peer::PeerReply;
use crate::repair::{MemberFile, MemberFileWriter};
use crate::status::Status;

const FOREIGN_PEERS_MAX: usize = 16;

/// The latest addresses from which other clusters have pinged this member. They are the only peers
/// that a sole initial member can query, so they are kept across a repair.
#[derive(Clone, Default)]
pub struct ForeignPeers(Arc<Mutex<VecDeque<String>>>);

impl ForeignPeers {
    /// Records an address, and drops the oldest one at the limit.
    pub(crate) fn add(&self, address: String) {
        let mut addresses = self.lock();
        addresses.retain(|known| *known != address);
        addresses.push_front(address);
        addresses.truncate(FOREIGN_PEERS_MAX);
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Bootstrap {
    /// Returns whether a replica with this data contacts its peers before it opens its storage.
    pub(crate) fn needs_peers(&self, stored: &Stored) -> bool {
        (self.joins() && stored.directory != Directory::Log)
            || (self.check.is_some() && stored.directory == Directory::Empty)
            || self.listen_time(stored).is_some()
            || !self.addresses_to_probe(stored).is_empty()
    }

    /// Returns the peers whose replies the decision depends on.
    pub(crate) fn addresses_to_probe(&self, stored: &Stored) -> BTreeSet<String> {
        let may_be_member = match stored.directory {
            Directory::Log => false,
            Directory::StateOnly(_) => true,
            Directory::Empty if self.check.is_some() && !self.joins() => true,
            Directory::Empty => self.is_self_healing && (!self.joins() || stored.file.is_some()),
        };
        if may_be_member {
            self.known_addresses(stored.file.as_ref())
        } else {
            BTreeSet::new()
        }
    }

    /// Returns the addresses of all known peers. A replica that is configured to join may have been
    /// moved to another cluster, so it uses only the configured ones.
    fn known_addresses(&self, file: Option<&MemberFile>) -> BTreeSet<String> {
        let mut addresses = BTreeSet::from_iter(self.addresses.clone());
        if !self.joins() {
            let former = file
                .into_iter()
                .flat_map(MemberFile::others)
                .filter(|member| member.id != self.settings.id);
            addresses.extend(former.map(|member| member.address.clone()));
            addresses.extend(self.foreign_peers.lock().clone());
        }
        addresses
    }

    /// Checks that a running replica was started for the right cluster, and returns the input that
    /// stops it otherwise. `probe` queries the given peers.
    pub fn check_cluster<M: RawStateMachine>(
        &self,
        writer: &MemberFileWriter,
        own: &Status,
        probe: impl FnOnce(&BTreeSet<String>) -> Vec<PeerReply>,
    ) -> Option<NodeInput<M>> {
        let (identity, file) = (&writer.identity, writer.file.as_ref());
        if own.instance.is_some() && !identity.initial_members.is_empty() {
            let foreign = BTreeSet::from_iter(self.foreign_peers.lock().clone());
            let peer = original_of(
                &own.membership(),
                identity,
                &self.settings,
                &probe(&foreign),
            )?;
            return Some(EngineInput::Raft(Input::FoundOriginal(peer)).into());
        }
        let is_unused = own.last_index == 0 && own.leader.is_none();
        let peers = is_unused.then(|| probe(&self.known_addresses(file)))?;
        is_in_wrong_cluster(
            &self.facts(Directory::Empty, file, &peers),
            identity.cluster,
        )
        .then_some(NodeInput::Stop(StopReason::WrongCluster))
    }

    pub(super) fn facts<'a>(
        &'a self,
        directory: Directory,
        file: Option<&'a MemberFile>,
        peers: &'a [PeerReply],
    ) -> Facts<'a> {
        Facts {
            settings: &self.settings,
            directory,
            member_file: file.map(|file| (&file.identity, &file.members)),
            peers,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_foreign_peer_replaces_the_least_recent_one() {
        let peers = ForeignPeers::default();
        for port in (0..FOREIGN_PEERS_MAX).chain([0, 99]) {
            peers.add(format!("host:{port}"));
        }
        let is_known = |address: &str| peers.lock().contains(&address.to_owned());
        assert!(is_known("host:99") && is_known("host:0") && !is_known("host:1"));
    }
}
