//! Lets a member without a log find its cluster among its peers.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use little_raft_engine::startup_decision::{Directory, Facts, PeerReply, Settings};

use super::{MemberFile, RemotePeers};
use crate::client::BlockingClient;

const FOREIGN_PEERS_MAX: usize = 16;

/// A member's settings, and the peers that may be running its cluster.
pub(crate) struct Discovery {
    pub(crate) settings: Settings,
    pub(crate) addresses: BTreeSet<String>,
    pub(crate) foreign_peers: ForeignPeers,
    pub(crate) peers: RemotePeers,
}

/// The latest addresses from which other clusters have dialed this member. They are the only peers
/// that a sole initial member can query, so they are kept across a repair.
#[derive(Clone, Default)]
pub(crate) struct ForeignPeers(Arc<Mutex<VecDeque<String>>>);

impl ForeignPeers {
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

impl RemotePeers {
    /// A timeout for [`probe`](Self::probe) that covers a new connection on a slow network.
    pub const SLOW_PROBE: Duration = Duration::from_secs(10);

    /// Queries all addresses concurrently, and returns the replies that arrive in time.
    pub fn probe<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a String>,
        timeout: Duration,
    ) -> Vec<PeerReply> {
        let deadline = Instant::now() + timeout;
        let (sender, replies) = mpsc::channel();
        for address in addresses {
            let client = BlockingClient::for_peer(self.0.clone(), address);
            let (sender, thread) = (sender.clone(), thread::Builder::new());
            let query = move || client.peer_info().map(|peer_info| sender.send(peer_info));
            if let Err(error) = thread.name("raft-probe".into()).spawn(query) {
                tracing::warn!(%error, "cannot query the peer at {address}");
            }
        }
        drop(sender);
        let time_left = || deadline.saturating_duration_since(Instant::now());
        std::iter::from_fn(|| replies.recv_timeout(time_left()).ok()).collect()
    }
}

impl Discovery {
    /// Queries the peers. A member that is configured to join ignores other clusters.
    pub(crate) fn probe(&self, timeout: Duration) -> Vec<PeerReply> {
        let mut addresses = self.addresses.clone();
        if self.settings.initial_members.is_some() {
            addresses.extend(self.foreign_peers.lock().iter().cloned());
        }
        self.peers.probe(&addresses, timeout)
    }

    pub(crate) fn probe_foreign_peers(&self) -> Vec<PeerReply> {
        let addresses = self.foreign_peers.lock().clone();
        self.peers.probe(&addresses, RemotePeers::SLOW_PROBE)
    }

    pub(crate) fn facts<'a>(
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
