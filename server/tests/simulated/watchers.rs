//! Simulated clients that watch one replica's store through the server's watch hub. Each client
//! must receive the events predicted by the model, exactly once and in order.
//!
//! A client that switches members or reconnects after a restart supplies only the next revision
//! that it expects. To simulate such clients, the test creates new watchers whenever the replica
//! starts and periodically afterwards. Their start revisions can be lower or higher than the
//! store's current revision.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use littleraft_api::mvccpb::Event;
use littleraft_server::store::{EventFilter, Reader};
use littleraft_server::watch::{EventFollower, Hub};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::known_states::KnownStates;
use crate::model::Model;

/// For each watcher, the key range and the number of commits between two reads. A watcher that
/// reads rarely forces the server to load events from the store's file.
const WATCHERS: [(u8, u8, u64); 3] = [(b'a', b'z', 1), (b'c', b'e', 5), (b'a', b'p', 23)];
/// The number of commits after which a watcher is replaced.
const WATCHER_LIFETIME: u64 = 71;
/// A timeout that detects a deadlock. Because the runtime's clock is paused, the timeout expires as
/// soon as all tasks are blocked, and never before.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(3600);

pub struct Watchers {
    runtime: Runtime,
    hub: Arc<Hub>,
    reader: Reader,
    all: Vec<Watcher>,
    known: KnownStates,
}

struct Watcher {
    follow: EventFollower,
    filter: EventFilter,
    /// The first revision that the watcher has not yet received.
    next: i64,
}

impl Watchers {
    pub fn new(reader: Reader, known: KnownStates) -> io::Result<Self> {
        let mut runtime = Builder::new_current_thread();
        let mut watchers = Self {
            runtime: runtime.enable_time().start_paused(true).build()?,
            hub: Arc::new(Hub::new(reader.clone(), DEADLOCK_TIMEOUT)),
            reader,
            all: Vec::new(),
            known,
        };
        watchers.all = (0..WATCHERS.len()).map(|number| watchers.new_watcher(number)).collect();
        Ok(watchers)
    }

    /// Returns a watcher that simulates a client resuming its watch after a failover or a server
    /// restart.
    fn new_watcher(&self, number: usize) -> Watcher {
        let (first, end, _) = WATCHERS[number];
        let filter = EventFilter {
            range_end: vec![end].into(),
            prev_kv: true,
            ..EventFilter::key(vec![first].into())
        };
        let revision = self.reader.revision();
        let lag = [0, 3, 12, 40, -5][(revision as usize + number) % 5];
        Watcher::new(&self.hub, filter, (revision + 1 - lag).max(1))
    }

    /// Runs the watchers that are due after `commits` commits.
    ///
    /// # Errors
    /// Returns an error if the store has failed.
    pub fn listen(&mut self, commits: u64, model: &Model, is_restored: bool) -> io::Result<()> {
        for (number, (_, _, interval)) in WATCHERS.into_iter().enumerate() {
            if commits.is_multiple_of(interval) {
                let received = self.catch_up(number, model)?;
                self.known.count("a watcher received an event", received);
                let by_snapshot = received * u64::from(is_restored);
                self.known.count("a watcher received an event from a snapshot", by_snapshot);
            }
        }
        if commits.is_multiple_of(WATCHER_LIFETIME) {
            let number = (commits / WATCHER_LIFETIME) as usize % WATCHERS.len();
            self.all[number] = self.new_watcher(number);
        }
        Ok(())
    }

    /// Reads until the watcher has caught up, and returns the number of events.
    fn catch_up(&mut self, number: usize, model: &Model) -> io::Result<u64> {
        let compacted = self.reader.compacted();
        let mut count = 0;
        loop {
            let due = self.all[number].due(model, compacted);
            if due.is_empty() {
                return Ok(count);
            }
            let received = self.next_response(number)?;
            let watcher = &mut self.all[number];
            let next = watcher.next;
            let Some(received) = received else {
                assert!(next < compacted, "revision {next} was wrongly reported as compacted");
                self.known.count("a watcher's next events were compacted", 1);
                *watcher = Watcher::new(&self.hub, watcher.filter.clone(), compacted);
                continue;
            };
            let last = received.last().map_or(next, revision);
            let due: Vec<Event> = due.into_iter().filter(|event| revision(event) <= last).collect();
            assert_eq!(received, due, "a watcher received unexpected events from revision {next}");
            watcher.next = last + 1;
            count += received.len() as u64;
        }
    }

    /// Runs the watch hub and one watcher until the watcher receives a response. Returns `None` if
    /// the next events for that watcher have been compacted.
    fn next_response(&mut self, number: usize) -> io::Result<Option<Vec<Event>>> {
        let hub = &self.hub;
        let watcher = &mut self.all[number];
        let next = watcher.next;
        // Wait until the watch hub is idle, because concurrent access to the simulated disk would
        // make the run nondeterministic.
        let response = async {
            hub.wait_dispatched(hub.revision()).await;
            watcher.follow.next().await
        };
        let response = self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = hub.run() => None,
                response = timeout(DEADLOCK_TIMEOUT, response) => Some(response),
            }
        });
        if let Some(failure) = self.reader.failure() {
            return Err(failure.into());
        }
        let response = response.expect("hub should run while the store works");
        let response = response.unwrap_or_else(|_| panic!("a watcher is stuck at revision {next}"));
        Ok(response.expect("store should not fail"))
    }
}

impl Watcher {
    fn new(hub: &Arc<Hub>, filter: EventFilter, next: i64) -> Self {
        Self { follow: EventFollower::new(hub, filter.clone(), next), filter, next }
    }

    /// Returns the events that the watcher has yet to receive, omitting previous values from
    /// compacted revisions.
    fn due(&self, model: &Model, compacted: i64) -> Vec<Event> {
        let keys = &self.filter.key..&self.filter.range_end;
        let is_wanted =
            |event: &&Event| event.kv.as_ref().is_some_and(|kv| keys.contains(&&kv.key));
        let new = model.events.iter().rev().take_while(|event| revision(event) >= self.next);
        let mut due: Vec<Event> = new.filter(is_wanted).cloned().collect();
        due.reverse();
        for event in due.iter_mut().filter(|event| revision(event) <= compacted) {
            event.prev_kv = None;
        }
        due
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
