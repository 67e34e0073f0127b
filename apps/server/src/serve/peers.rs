//! Queries the status of other members.

use std::thread;
use std::time::{Duration, Instant};

use littleraft::cluster::TcpCluster;
use littleraft::status::PeerProbe;

use crate::config::Config;

/// A timeout that covers a new connection on a slow network.
pub(super) const SLOW_PROBE: Duration = Duration::from_secs(10);
/// The backoff between two attempts at a read barrier.
const BACKOFF: Duration = Duration::from_millis(50);

/// Returns a probe that uses this member's peer certificates.
pub(super) fn client(config: &Config) -> PeerProbe {
    PeerProbe::new(TcpCluster::new(Vec::new(), config.peer_tls.clone()))
}

/// Retries a read barrier until it succeeds, and returns whether it did so in time. The retries
/// include the members that `addresses` report, because a witness cannot serve a barrier.
pub(super) fn read_barrier(client: &PeerProbe, addresses: &[String], timeout: Duration) -> bool {
    let deadline = Instant::now() + timeout;
    let left = || deadline.saturating_duration_since(Instant::now());
    let mut known = addresses.to_vec();
    // An unresponsive member delays each attempt until its timeout, so leave time for another.
    while !client.read_barrier(&known, left().min(timeout / 2)) {
        if left().is_zero() {
            return false;
        }
        let replies = client.status(addresses, left().min(timeout / 10));
        for member in replies.into_iter().flat_map(|reply| reply.members) {
            if !known.contains(&member.address) {
                known.push(member.address);
            }
        }
        thread::sleep(BACKOFF);
    }
    true
}
