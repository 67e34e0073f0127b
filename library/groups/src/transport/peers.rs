//! Detects the failure of a host once, on behalf of all groups.
//!
//! Each host sends a heartbeat per tick to the hosts that its groups send to. A host is *down* if
//! its heartbeats stop, if it refuses connections, or briefly after it has restarted. The groups
//! then start the early election of `Inbox::crashed`. A false report causes little harm, because
//! the voters that still have a leader reject a pre-vote (thesis §9.6).
//!
//! Time is counted in ticks, so that a pause of this process does not make it suspect the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use littleraft_core::Instant;

use super::frame::{HostHeartbeat, Report};

pub(crate) const TICK: Duration = Duration::from_millis(100);
/// The silence after which a host is down, apart from [`SILENT_ROUND_TRIPS`] for a slow network.
const SILENT_TICKS: u32 = 6;
const SILENT_ROUND_TRIPS: u32 = 4;
/// The silence after which a host is reported to the others as unreachable.
const UNREACHABLE_TICKS: u32 = 15;
/// The range of the delay between two reports about a host. Each one wakes all groups, but a late
/// heartbeat may have undone the previous one.
const BACKOFF_TICKS_MIN: u32 = 3;
const BACKOFF_TICKS_MAX: u32 = 100;
/// The time after which an address that no group uses is no longer watched. It exceeds the interval
/// of a group's pings.
const UNUSED_TICKS: u32 = 150;
/// The time after which it no longer receives heartbeats, which its host has stopped expecting by
/// then.
const FORGOTTEN_TICKS: u32 = 2 * UNUSED_TICKS;

/// A failure of the host at an address, which is reported to all groups.
#[derive(Debug, PartialEq)]
pub(super) struct Failure {
    pub(super) address: String,
    pub(super) has_crashed: bool,
    pub(super) reason: Reason,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Reason {
    Unreachable(String),
    Rejected(String),
}

/// Another host, according to its heartbeats.
#[derive(Clone, Debug)]
pub(crate) struct PeerStatus {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) is_up: bool,
    pub(crate) round_trip: Duration,
    pub(crate) report: Report,
}

/// The hosts by address.
#[derive(Default)]
pub(super) struct Peers(BTreeMap<String, Peer>);

#[derive(Default)]
struct Peer {
    /// Zero until a group has addressed a member there.
    id: u64,
    /// The last heartbeat, and the time of its arrival.
    heartbeat: Option<(HostHeartbeat, Instant)>,
    /// The process before the last restart.
    former_process: Option<u64>,
    round_trip: Duration,
    silent_ticks: u32,
    unused_ticks: u32,
    is_down: bool,
    /// The last error of the connection, until it has been reported.
    error: Option<Reason>,
    /// The ticks until the next report.
    wait_ticks: u32,
    /// The current interval between two reports.
    backoff_ticks: u32,
}

impl Peers {
    /// Advances the time, and returns the reports that are due. `recipients` has the addresses that
    /// were used since the last tick, each with the id of its host.
    pub(super) fn tick(&mut self, recipients: BTreeMap<String, u64>) -> Vec<Failure> {
        for (address, id) in recipients {
            let peer = self.0.entry(address).or_default();
            peer.id = if id == 0 { peer.id } else { id };
            peer.unused_ticks = 0;
        }
        self.0.retain(|_, peer| peer.unused_ticks < FORGOTTEN_TICKS);
        self.0.iter_mut().filter_map(|(address, peer)| peer.tick(address)).collect()
    }

    /// Returns the heartbeat for each address.
    pub(super) fn heartbeats(&self, own: &HostHeartbeat) -> Vec<(String, HostHeartbeat)> {
        let heartbeat = |(address, peer): (&String, &Peer)| {
            let echo =
                peer.heartbeat.as_ref().map(|(last, arrival)| last.sent + (own.sent - *arrival));
            (address.clone(), HostHeartbeat { echo, ..own.clone() })
        };
        self.0.iter().map(heartbeat).collect()
    }

    /// Records a heartbeat, and returns a report if its host has restarted unnoticed.
    pub(super) fn handle_heartbeat(
        &mut self,
        now: Instant,
        heartbeat: HostHeartbeat,
    ) -> Vec<Failure> {
        let mut failures = Vec::new();
        for (address, peer) in self.0.iter_mut().filter(|(_, peer)| peer.id == heartbeat.host) {
            // The process of a replaced host may return, and each switch would cause elections.
            if peer.former_process == Some(heartbeat.process) && !peer.is_down {
                continue;
            }
            let previous = peer.heartbeat.replace((heartbeat.clone(), now));
            let previous = previous.map(|(previous, _)| previous.process);
            if previous.is_some_and(|process| process != heartbeat.process) {
                peer.former_process = previous;
                failures.extend(peer.fail(address, "the host has restarted"));
            }
            if peer.is_down {
                tracing::info!("host {} at {address} is up", peer.id);
                peer.wait_ticks = 0;
            }
            peer.is_down = false;
            peer.silent_ticks = 0;
            peer.round_trip = heartbeat.echo.map_or(peer.round_trip, |echo| now - echo);
        }
        failures
    }

    /// Records that the process at `address` has ended, and returns a report if that is new.
    pub(super) fn handle_crash(&mut self, address: &str) -> Option<Failure> {
        self.0.get_mut(address)?.fail(address, "connection refused")
    }

    /// Records an error of the connection, which a later tick reports.
    pub(super) fn handle_error(&mut self, address: &str, reason: Reason) {
        // A rejection also fails the connection, but is the better explanation.
        if let Some(peer) = self.0.get_mut(address)
            && !matches!(peer.error, Some(Reason::Rejected(_)))
        {
            peer.error = Some(reason);
        }
    }

    pub(super) fn addresses(&self) -> BTreeSet<String> {
        self.0.keys().cloned().collect()
    }

    /// Returns the hosts that have been silent for so long that the others, too, would have noticed
    /// their failure.
    pub(super) fn unreachable(&self) -> Vec<u64> {
        let is_silent = |peer: &&Peer| peer.is_down && peer.silent_ticks >= UNREACHABLE_TICKS;
        self.0.values().filter(is_silent).map(|peer| peer.id).collect()
    }

    /// Returns the hosts that share a group with this one, by id. If a host has several addresses,
    /// the one that was used last counts.
    pub(super) fn statuses(&self) -> BTreeMap<u64, PeerStatus> {
        let mut peers: Vec<_> = self.0.iter().filter(|(_, peer)| peer.is_watched()).collect();
        peers.sort_by_key(|(_, peer)| peer.unused_ticks);
        let status = |(address, peer): (&String, &Peer)| PeerStatus {
            id: peer.id,
            address: address.clone(),
            is_up: peer.heartbeat.is_some() && !peer.is_down,
            round_trip: peer.round_trip,
            report: peer.heartbeat.clone().map(|(last, _)| last.report).unwrap_or_default(),
        };
        peers.into_iter().rev().map(status).map(|status| (status.id, status)).collect()
    }
}

impl Peer {
    fn is_watched(&self) -> bool {
        self.id != 0 && self.unused_ticks < UNUSED_TICKS
    }

    fn tick(&mut self, address: &str) -> Option<Failure> {
        self.unused_ticks += 1;
        if self.unused_ticks >= UNUSED_TICKS {
            self.silent_ticks = 0;
            return None;
        }
        self.wait_ticks = self.wait_ticks.saturating_sub(1);
        if self.is_watched() {
            self.silent_ticks = self.silent_ticks.saturating_add(1);
        }
        let allowance = self.round_trip.saturating_mul(SILENT_ROUND_TRIPS);
        if TICK * self.silent_ticks.saturating_sub(SILENT_TICKS) > allowance && !self.is_down {
            return self.fail(address, "the host is silent");
        }
        if self.wait_ticks > 0 || (!self.is_down && self.error.is_none()) {
            return None;
        }
        if self.is_down {
            self.backoff_ticks = BACKOFF_TICKS_MAX.min(2 * self.backoff_ticks);
        } else {
            self.backoff_ticks = BACKOFF_TICKS_MIN;
        }
        Some(self.report(address, "the host is silent"))
    }

    fn fail(&mut self, address: &str, reason: &str) -> Option<Failure> {
        if self.is_down || !self.is_watched() {
            return None;
        }
        tracing::warn!("host {} at {address} is down: {reason}", self.id);
        self.is_down = true;
        self.backoff_ticks = BACKOFF_TICKS_MIN;
        Some(self.report(address, reason))
    }

    fn report(&mut self, address: &str, reason: &str) -> Failure {
        self.wait_ticks = self.backoff_ticks;
        let reason = self.error.take().unwrap_or_else(|| Reason::Unreachable(reason.into()));
        Failure { address: address.into(), has_crashed: self.is_down, reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: HostHeartbeat = HostHeartbeat {
        host: 2,
        process: 1,
        sent: Instant::ZERO,
        echo: None,
        report: Report {
            leaders: 0,
            is_draining: false,
            min_latency: Duration::ZERO,
            max_latency: Duration::ZERO,
            admin_port: None,
            version: 0,
            unreachable: Vec::new(),
            sustained_latency: Duration::ZERO,
            release: None,
            is_disk_full: None,
        },
    };

    fn with_peer(round_trip: Duration) -> Peers {
        let mut peers = Peers::default();
        peers.tick([("second".into(), 2)].into());
        peers.handle_heartbeat(
            Instant::ZERO + round_trip,
            HostHeartbeat { echo: Some(Instant::ZERO), ..HEARTBEAT },
        );
        peers
    }

    /// Returns the ticks at which a report is due, while the groups use the peer.
    fn reports(peers: &mut Peers, ticks: u32) -> Vec<u32> {
        (1..=ticks).filter(|_| !peers.tick([("second".into(), 2)].into()).is_empty()).collect()
    }

    #[test]
    fn silent_host_is_reported_with_a_backoff() {
        let ticks = reports(&mut with_peer(Duration::ZERO), 400);
        assert_eq!(ticks, [7, 10, 16, 28, 52, 100, 196, 296, 396]);
    }

    #[test]
    fn distant_host_may_be_silent_for_longer() {
        assert_eq!(reports(&mut with_peer(6 * TICK), 31), [31]);
    }

    #[test]
    fn restart_is_reported_once() {
        let mut peers = with_peer(Duration::ZERO);
        let restarted = HostHeartbeat { process: 2, ..HEARTBEAT };
        assert!(peers.handle_heartbeat(Instant::ZERO, restarted.clone())[0].has_crashed);
        assert_eq!(peers.handle_heartbeat(Instant::ZERO, restarted), []);
        assert!(reports(&mut peers, 5).is_empty());
    }

    #[test]
    fn former_process_counts_only_once_its_successor_is_down() {
        let mut peers = with_peer(Duration::ZERO);
        let mut receive = |process| {
            peers.handle_heartbeat(Instant::ZERO, HostHeartbeat { process, ..HEARTBEAT }).len()
        };
        assert_eq!([2, 1, 2, 1].map(&mut receive), [1, 0, 0, 0]);
        assert_eq!(reports(&mut peers, 7), [7]);
        peers.handle_heartbeat(Instant::ZERO, HEARTBEAT);
        assert!(peers.statuses()[&2].is_up);
    }

    #[test]
    fn error_of_a_connection_is_not_a_crash() {
        let mut peers = with_peer(Duration::ZERO);
        let reason = Reason::Unreachable("the send queue is full".into());
        peers.handle_error("second", reason.clone());
        let expected = Failure { address: "second".into(), has_crashed: false, reason };
        assert_eq!(peers.tick([].into()), [expected]);
    }

    #[test]
    fn unused_address_is_forgotten_without_a_report() {
        let mut peers = with_peer(Duration::ZERO);
        for tick in 0..=FORGOTTEN_TICKS {
            if tick < UNUSED_TICKS {
                peers.handle_heartbeat(Instant::ZERO, HEARTBEAT);
            } else {
                peers.handle_error("second", Reason::Unreachable("connection refused".into()));
            }
            assert_eq!(peers.tick([].into()), []);
        }
        assert!(peers.heartbeats(&HEARTBEAT).is_empty());
    }
}
