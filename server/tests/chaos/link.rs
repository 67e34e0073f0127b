//! The simulated quality of the link from one server to another.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;
use tokio::sync::watch;
use tokio::time::Instant;

/// The range of delays after which TCP retransmits lost data.
const RETRANSMISSION_MS: RangeInclusive<u64> = 200..=800;

/// The state of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkState {
    #[default]
    Open,
    /// Data is held back until the link is restored. The data then arrives late but in order, as it
    /// would with TCP.
    Stalled,
    /// Existing and new connections are closed.
    Closed,
}

/// The quality of the connection from one server to another, in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    pub state: LinkState,
    /// The minimum and maximum delay of a chunk.
    pub delay_ms: (u64, u64),
    /// The fraction of chunks that are lost and retransmitted, in thousandths. A retransmission
    /// also delays all subsequent chunks.
    pub lost_permille: u64,
    /// The fraction of chunks that break the connection, in thousandths.
    pub broken_permille: u64,
    /// The fraction of chunks with a flipped bit, in thousandths.
    pub flipped_permille: u64,
    pub bytes_per_second: Option<u64>,
}

/// The links, keyed by the proxy ports of sender and receiver.
#[derive(Clone, Debug, Default)]
pub struct Links(BTreeMap<(u16, u16), Link>);

impl Links {
    pub fn get(&self, from: u16, to: u16) -> Link {
        self.0.get(&(from, to)).copied().unwrap_or_default()
    }

    pub fn change(&mut self, from: u16, to: u16, change: impl FnOnce(&mut Link)) {
        change(self.0.entry((from, to)).or_default());
    }

    pub fn heal(&mut self) {
        self.0.clear();
    }
}

/// A live view of the link from one server to another.
#[derive(Clone)]
pub struct LinkWatch {
    from: u16,
    to: u16,
    links: watch::Receiver<Links>,
}

impl LinkWatch {
    pub fn new(from: u16, to: u16, links: watch::Receiver<Links>) -> Self {
        Self { from, to, links }
    }

    /// Waits until the link refuses connections.
    pub async fn closed(mut self) {
        self.wait_for(LinkState::Closed).await;
    }

    /// Waits until the link is open.
    pub async fn opened(&mut self) {
        self.wait_for(LinkState::Open).await;
    }

    async fn wait_for(&mut self, state: LinkState) {
        let from = self.from;
        let to = self.to;
        let has_state = |links: &Links| links.get(from, to).state == state;
        // This fails only if the network was dropped at the end of the test, when the remaining
        // connections no longer matter.
        drop(self.links.wait_for(has_state).await);
    }

    fn link(&self) -> Link {
        self.links.borrow().get(self.from, self.to)
    }
}

/// The data in one direction of a connection.
pub struct Flow {
    link: LinkWatch,
    rng: Rng,
    /// The arrival time of the previous chunk. Later chunks must not arrive before this time.
    last: Instant,
}

impl Flow {
    pub fn new(watch: LinkWatch, rng: Rng) -> Self {
        let last = Instant::now();
        Self { link: watch, rng, last }
    }

    /// Applies the link's faults to a chunk and returns its arrival time. Fails if the chunk breaks
    /// the connection.
    pub fn forward(&mut self, chunk: &mut [u8]) -> io::Result<Instant> {
        let link = self.link.link();
        if self.rng.u64(..1000) < link.broken_permille {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        if !chunk.is_empty() && self.rng.u64(..1000) < link.flipped_permille {
            let index = self.rng.usize(..chunk.len());
            chunk[index] ^= 1 << self.rng.u64(..8);
        }
        let mut delay_ms = self.rng.u64(link.delay_ms.0..=link.delay_ms.1);
        if self.rng.u64(..1000) < link.lost_permille {
            delay_ms += self.rng.u64(RETRANSMISSION_MS);
        }
        let arrives_at = Instant::now() + Duration::from_millis(delay_ms);
        self.last = self.last.max(arrives_at) + transfer_time(&link, chunk.len());
        Ok(self.last)
    }
}

fn transfer_time(link: &Link, bytes: usize) -> Duration {
    let time = |rate: u64| Duration::from_secs_f64(bytes as f64 / rate as f64);
    link.bytes_per_second.map_or(Duration::ZERO, time)
}
