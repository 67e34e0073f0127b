//! Moves a connection to another host when its name no longer leads to the current one.
//!
//! A stale DNS record may lead to an unrelated replica, which keeps the connection open, so names
//! are resolved again periodically. A connection is only given up once its replacement is
//! established, which keeps it working while DNS is down.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::link::Link;
use crate::shared::Shared;

/// The range of the interval between two lookups. It starts at the minimum, because a stale record
/// is most likely just after a peer has restarted.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// The periodic lookups of one link's name.
pub(crate) struct NameCheck {
    interval: Duration,
    started_at: Instant,
    /// The lookup in progress, which has its own thread because it cannot be interrupted.
    lookup: Option<JoinHandle<Option<TcpStream>>>,
}

impl NameCheck {
    pub(crate) fn new() -> Self {
        Self { interval: INTERVAL_MIN, started_at: Instant::now(), lookup: None }
    }

    /// Starts a lookup if one is due, and returns the connection that replaces the one to
    /// `current`, if there is any.
    pub(crate) fn poll(
        &mut self,
        link: &Link,
        current: SocketAddr,
        shared: &Shared,
    ) -> Option<TcpStream> {
        if self.lookup.is_none() && self.started_at.elapsed() >= self.interval {
            self.started_at = Instant::now();
            self.interval = INTERVAL_MAX.min(2 * self.interval);
            if link.address.parse::<SocketAddr>().is_err() {
                // If no thread can be spawned, the lookup is retried after the next interval.
                self.lookup = start_lookup(link, current, shared).ok();
            }
        }
        let finished = self.lookup.take_if(|lookup| lookup.is_finished())?;
        finished.join().ok()?
    }
}

fn start_lookup(
    link: &Link,
    current: SocketAddr,
    shared: &Shared,
) -> io::Result<JoinHandle<Option<TcpStream>>> {
    let (options, security) = (shared.options.clone(), shared.security.clone());
    let name = link.address.clone();
    let is_joining = link.is_joining.swap(false, Ordering::Relaxed);
    let thread = thread::Builder::new().name("little-raft-resolve".into());
    thread.spawn(move || {
        let mut targets = (options.resolve)(&name).ok()?;
        // A joiner tries all hosts of a name in turn, because some may have no cluster, including
        // its own.
        if targets.contains(&current) && !is_joining {
            return None;
        }
        targets.retain(|target| *target != current && security.check(*target).is_ok());
        targets.sort_by_key(|target| (*target < current, *target));
        let connect = |target| TcpStream::connect_timeout(target, options.connect_timeout).ok();
        targets.iter().find_map(connect)
    })
}
