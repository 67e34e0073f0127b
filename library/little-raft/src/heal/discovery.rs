//! Lets a member without a log find its cluster among its peers.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use little_raft_engine::startup_decision::{Directory, Facts, PeerReply, Settings};

use super::{MemberFile, RemotePeers};
use crate::client::BlockingClient;

/// The maximum time by which unresponsive peers delay the first start.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A member's settings, and the peers that may be running its cluster.
pub(crate) struct Discovery {
    pub(crate) settings: Settings,
    pub(crate) addresses: BTreeSet<String>,
    pub(crate) peers: RemotePeers,
}

impl RemotePeers {
    /// Queries all addresses concurrently, and returns the replies that arrive in time.
    pub fn probe<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a String>,
        timeout: Duration,
    ) -> Vec<PeerReply> {
        let deadline = Instant::now() + timeout;
        let (sender, replies) = mpsc::channel();
        for address in addresses {
            let client = BlockingClient::new(self.0.clone(), [address]);
            let (sender, thread) = (sender.clone(), thread::Builder::new());
            let query = move || client.about().map(|about| sender.send(about));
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
    pub(crate) fn probe(&self) -> Vec<PeerReply> {
        self.peers.probe(&self.addresses, PROBE_TIMEOUT)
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
