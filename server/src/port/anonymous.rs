//! Limits for unauthenticated connections. Anyone can open such a connection, so it receives few
//! resources and may be evicted to make room for newer connections.
//!
//! A connection is anonymous until one of its requests authenticates a user. If authentication is
//! disabled, the first API request marks the connection as authenticated.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The maximum number of anonymous connections.
const CONNECTIONS_MAX: usize = 8192;
/// The maximum number of in-flight requests across all anonymous connections.
const REQUESTS_MAX: usize = 1024;
/// The grace period for authenticating, after which a connection may be evicted.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// If an IP address has more anonymous connections than this limit, its connections get no grace
/// period. This prevents a single client from filling the listen backlog.
const FLOOD_THRESHOLD: usize = 64;
/// The interval between searches for an evictable connection.
const SEARCH_INTERVAL: Duration = Duration::from_millis(50);

/// All anonymous connections of a server.
pub(super) struct AnonymousConnections {
    permits: Arc<Semaphore>,
    state: Mutex<State>,
}

/// Invariant: `requests` is the total of the requests in `connections`. `addresses` contains
/// exactly the keys of `connections` and has no empty sets.
#[derive(Default)]
struct State {
    /// The connections by sequence number, oldest first.
    connections: BTreeMap<u64, Entry>,
    addresses: HashMap<Option<IpAddr>, BTreeSet<u64>>,
    requests: usize,
    last_number: u64,
}

struct Entry {
    address: Option<IpAddr>,
    since: Instant,
    requests: usize,
    closed: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl AnonymousConnections {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            state: Mutex::default(),
        })
    }

    /// Registers a new connection, waiting for a free slot if necessary.
    pub async fn add(self: &Arc<Self>, address: Option<IpAddr>) -> Arc<AuthState> {
        let permit = self.acquire_permit(&self.permits).await;
        let closed = CancellationToken::new();
        let entry = Entry {
            address,
            since: Instant::now(),
            requests: 0,
            closed: closed.clone(),
            _permit: permit,
        };
        let mut state = self.state.lock();
        state.last_number += 1;
        let number = state.last_number;
        state.connections.insert(number, entry);
        state.addresses.entry(address).or_default().insert(number);
        Arc::new(AuthState {
            registry: Arc::clone(self),
            number,
            is_anonymous: AtomicBool::new(true),
            closed,
        })
    }

    /// Acquires a permit from `permits` for a new connection, evicting an anonymous connection if
    /// none is available.
    pub async fn acquire_permit(&self, permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        loop {
            if permits.available_permits() == 0 {
                self.state.lock().close_oldest();
            }
            if let Ok(permit) = timeout(SEARCH_INTERVAL, Arc::clone(permits).acquire_owned()).await
            {
                return permit.expect("semaphore should never be closed");
            }
        }
    }
}

impl State {
    /// Finds the IP address with the most connections and closes its oldest connection.
    fn close_oldest(&mut self) {
        let addresses = self.addresses.values();
        let oldest =
            addresses.filter_map(|numbers| Some((numbers.len(), Reverse(*numbers.first()?))));
        if let Some((count, Reverse(number))) = oldest.max()
            && (count > FLOOD_THRESHOLD
                || self.connections[&number].since.elapsed() >= GRACE_PERIOD)
        {
            self.close(number);
        }
    }

    /// Closes the connection with the most in-flight requests, preferring the oldest on a tie.
    fn close_busiest(&mut self) {
        let newest_first = self.connections.iter().rev();
        if let Some((&number, _)) = newest_first.max_by_key(|(_, entry)| entry.requests) {
            self.close(number);
        }
    }

    fn close(&mut self, number: u64) {
        if let Some(entry) = self.remove(number) {
            entry.closed.cancel();
        }
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.connections.remove(&number)?;
        self.requests -= entry.requests;
        let numbers = self.addresses.get_mut(&entry.address);
        let numbers = numbers.expect("connection should be indexed by address");
        numbers.remove(&number);
        if numbers.is_empty() {
            self.addresses.remove(&entry.address);
        }
        Some(entry)
    }
}

/// The authentication state of one connection.
pub(crate) struct AuthState {
    registry: Arc<AnonymousConnections>,
    number: u64,
    is_anonymous: AtomicBool,
    closed: CancellationToken,
}

impl AuthState {
    /// Marks the connection as authenticated, which lifts the limits for anonymous connections.
    pub fn mark_authenticated(&self) {
        if self.is_anonymous() {
            self.is_anonymous.store(false, Ordering::Relaxed);
            self.registry.state.lock().remove(self.number);
        }
    }

    /// If the connection is anonymous, counts a request as in flight until the returned guard is
    /// dropped. If the limit is exceeded, the connection with the most in-flight requests is
    /// closed.
    pub(super) fn count_request(self: &Arc<Self>) -> Option<RequestGuard> {
        if !self.is_anonymous() {
            return None;
        }
        let mut state = self.registry.state.lock();
        state.connections.get_mut(&self.number)?.requests += 1;
        state.requests += 1;
        if state.requests > REQUESTS_MAX {
            state.close_busiest();
        }
        Some(RequestGuard(Arc::clone(self)))
    }

    /// Waits until the connection is evicted.
    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Returns whether the connection is still unauthenticated.
    pub fn is_anonymous(&self) -> bool {
        self.is_anonymous.load(Ordering::Relaxed)
    }

    /// Returns the connection's sequence number, starting at 1.
    pub(super) fn number(&self) -> u64 {
        self.number
    }
}

impl Drop for AuthState {
    fn drop(&mut self) {
        self.registry.state.lock().remove(self.number);
    }
}

/// An in-flight request on an anonymous connection.
pub(super) struct RequestGuard(Arc<AuthState>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut state = self.0.registry.state.lock();
        if let Some(entry) = state.connections.get_mut(&self.0.number) {
            entry.requests -= 1;
            state.requests -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: usize) -> Option<IpAddr> {
        Some(std::net::Ipv4Addr::from(number as u32).into())
    }

    #[tokio::test(start_paused = true)]
    async fn oldest_connection_is_evicted_after_grace_period() {
        let registry = AnonymousConnections::new();
        let started_at = Instant::now();
        let user = registry.add(None).await;
        user.mark_authenticated();
        let mut anonymous = Vec::new();
        for number in 0..=CONNECTIONS_MAX {
            anonymous.push(registry.add(address(number)).await);
        }
        assert!(started_at.elapsed() >= GRACE_PERIOD);
        assert!(anonymous[0].closed.is_cancelled());
        assert!(!anonymous[1].closed.is_cancelled());
        assert!(!user.closed.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn flooding_address_evicts_its_own_connections() {
        let registry = AnonymousConnections::new();
        let started_at = Instant::now();
        let other = registry.add(address(1)).await;
        let mut flood = Vec::new();
        for _ in 0..2 * CONNECTIONS_MAX {
            flood.push(registry.add(address(2)).await);
        }
        assert_eq!(started_at.elapsed(), Duration::ZERO);
        assert!(!other.closed.is_cancelled());
    }

    #[tokio::test]
    async fn request_limit_closes_the_busiest_connection() {
        let registry = AnonymousConnections::new();
        let [user, modest, busy] =
            [registry.add(None).await, registry.add(None).await, registry.add(None).await];
        let _before_authentication = user.count_request();
        user.mark_authenticated();
        let requests = |auth_state: &Arc<AuthState>| -> Vec<_> {
            (0..REQUESTS_MAX).map(|_| auth_state.count_request()).collect()
        };
        drop(requests(&modest));
        let _in_flight = [requests(&user), requests(&busy)];
        assert!(!busy.closed.is_cancelled());
        let _too_many = modest.count_request();
        let closed = [user, modest, busy].map(|auth_state| auth_state.closed.is_cancelled());
        assert_eq!(closed, [false, false, true]);
    }
}
