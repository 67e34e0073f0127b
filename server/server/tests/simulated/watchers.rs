//! Clients that watch one replica's store through the server's hub. Each must hear the events of the model: all, once, and in order.
//!
//! A client that comes from another member, or returns after a restart, brings only the revision that it wants next. So watchers come
//! at each start and now and then, with revisions behind the store's and ahead of it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use little_raft_api::mvccpb::Event;
use little_raft_server::store::{Reader, Wanted};
use little_raft_server::watch::{Follow, Hub};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::known::Known;
use crate::model::Model;

/// The first key and the end of each watcher's range, and after how many commits it reads. Slow ones read from the file.
const WATCHERS: [(u8, u8, u64); 3] = [(b'a', b'z', 1), (b'c', b'e', 5), (b'a', b'p', 23)];
/// After this many commits a watcher leaves, and another one comes.
const STAY: u64 = 71;
/// The runtime's clock is paused. So this time passes at once, but only if all tasks wait for each other.
const FOR_EVER: Duration = Duration::from_secs(3600);

pub struct Watchers {
    runtime: Runtime,
    hub: Arc<Hub>,
    reader: Reader,
    all: Vec<Watcher>,
    known: Known,
}

struct Watcher {
    follow: Follow,
    wanted: Wanted,
    /// The first revision that it has not heard of.
    next: i64,
}

impl Watchers {
    pub fn new(reader: Reader, known: Known) -> io::Result<Self> {
        let mut runtime = Builder::new_current_thread();
        let mut watchers = Self {
            runtime: runtime.enable_time().start_paused(true).build()?,
            hub: Arc::new(Hub::new(reader.clone(), FOR_EVER)),
            reader,
            all: Vec::new(),
            known,
        };
        watchers.all = (0..WATCHERS.len())
            .map(|number| watchers.newcomer(number))
            .collect();
        Ok(watchers)
    }

    /// Returns a watcher that has listened to another member or an earlier start.
    fn newcomer(&self, number: usize) -> Watcher {
        let (first, end, _) = WATCHERS[number];
        let wanted = Wanted {
            range_end: vec![end].into(),
            prev_kv: true,
            ..Wanted::key(vec![first].into())
        };
        let revision = self.reader.revision();
        let behind = [0, 3, 12, 40, -5][(revision as usize + number) % 5];
        Watcher::new(&self.hub, wanted, (revision + 1 - behind).max(1))
    }

    /// Lets those read whose turn it is after this number of commits.
    ///
    /// # Errors
    /// If the store has failed.
    pub fn listen(&mut self, commits: u64, model: &Model, is_restored: bool) -> io::Result<()> {
        for (number, (_, _, every)) in WATCHERS.into_iter().enumerate() {
            if commits.is_multiple_of(every) {
                let heard = self.catch_up(number, model)?;
                self.known.count("a watcher heard an event", heard);
                let by_snapshot = heard * u64::from(is_restored);
                self.known
                    .count("a watcher heard an event of a snapshot", by_snapshot);
            }
        }
        if commits.is_multiple_of(STAY) {
            let number = (commits / STAY) as usize % WATCHERS.len();
            self.all[number] = self.newcomer(number);
        }
        Ok(())
    }

    /// Returns how many events the watcher has heard.
    fn catch_up(&mut self, number: usize, model: &Model) -> io::Result<u64> {
        let (compacted, mut count) = (self.reader.compacted(), 0);
        loop {
            let due = self.all[number].due(model, compacted);
            if due.is_empty() {
                return Ok(count);
            }
            let heard = self.next_answer(number)?;
            let watcher = &mut self.all[number];
            let next = watcher.next;
            let Some(heard) = heard else {
                assert!(
                    next < compacted,
                    "a watcher is told that {next} is compacted"
                );
                self.known
                    .count("a watcher's next events were compacted", 1);
                *watcher = Watcher::new(&self.hub, watcher.wanted.clone(), compacted);
                continue;
            };
            let last = heard.last().map_or(next, revision);
            let due: Vec<Event> = due.into_iter().filter(|event| revision(event) <= last).collect();
            assert_eq!(heard, due, "a watcher hears other events from {next} on");
            watcher.next = last + 1;
            count += heard.len() as u64;
        }
    }

    /// Runs the hub and one watcher until that one has an answer. `None` says that its next events are compacted.
    fn next_answer(&mut self, number: usize) -> io::Result<Option<Vec<Event>>> {
        let (hub, watcher) = (&self.hub, &mut self.all[number]);
        let next = watcher.next;
        // The hub is idle first: only one thread at a time may use the simulated disk, or a seed would give several runs.
        let answer = async {
            hub.reach(hub.revisions().0).await;
            watcher.follow.next().await
        };
        let answer = self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = hub.run() => None,
                answer = timeout(FOR_EVER, answer) => Some(answer),
            }
        });
        if let Some(failure) = self.reader.failure() {
            return Err(failure.into());
        }
        let answer = answer.expect("the hub runs as long as the store works");
        let answer = answer.unwrap_or_else(|_| panic!("a watcher hears nothing from {next} on"));
        Ok(answer.expect("the store works"))
    }
}

impl Watcher {
    fn new(hub: &Arc<Hub>, wanted: Wanted, next: i64) -> Self {
        Self {
            follow: Follow::new(hub, wanted.clone(), next),
            wanted,
            next,
        }
    }

    /// Returns the events that it has yet to hear. They don't say what a key was at a compacted revision.
    fn due(&self, model: &Model, compacted: i64) -> Vec<Event> {
        let keys = &self.wanted.key..&self.wanted.range_end;
        let is_wanted = |event: &&Event| event.kv.as_ref().is_some_and(|kv| keys.contains(&&kv.key));
        let new = model
            .events
            .iter()
            .rev()
            .take_while(|event| revision(event) >= self.next);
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
