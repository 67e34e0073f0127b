//! Reads applied entries on behalf of subscribers.
//!
//! Subscribers that wait for the same index share one status condition and one read, and a separate
//! thread wakes them. The cost for the Raft and apply threads therefore does not depend on their
//! number.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use little_raft_core::Entry;
use little_raft_engine::Applier;
use little_raft_engine::error::{ReadError, StopReason};
use little_raft_engine::pending::{Pending, Responder};
use little_raft_engine::raw::RawStateMachine;
use little_raft_node::Status;
use little_raft_node::pool::{Job, Pool};

use super::Runtime;
use super::stop::lock;

/// The number of bytes of entries that are read at a time.
const BUFFER_BYTES: usize = 256 << 10;

/// The number of entries that were read, and the subset of those entries to deliver.
pub(crate) type Entries = (u64, Arc<[Entry]>);

/// The subscribers that wait for each index.
pub(crate) struct Feed {
    groups: Mutex<BTreeMap<u64, Group>>,
    pool: Arc<Pool>,
}

struct Group {
    /// Dropping the wait cancels its condition.
    _applied: Pending<(), StopReason>,
    subscribers: Vec<Responder<Entries, ReadError>>,
}

impl Feed {
    pub(super) fn new() -> Self {
        Self {
            groups: Mutex::default(),
            pool: Pool::new("raft-subscribers", 1, Duration::from_secs(1)),
        }
    }
}

impl<M: RawStateMachine> Runtime<M> {
    /// Waits until the entry at `first` is applied, and reads the entries from there.
    pub(crate) fn next_entries(self: &Arc<Self>, first: u64) -> Pending<Entries, ReadError> {
        let (responder, pending) = Responder::new();
        let mut groups = lock(&self.feed.groups);
        if !groups.contains_key(&first) {
            groups.retain(|_, group| group.subscribers.iter().any(Responder::is_awaited));
        }
        let group = groups.entry(first).or_insert_with(|| Group {
            _applied: self.read_once_applied(first),
            subscribers: Vec::new(),
        });
        if group.subscribers.len() == group.subscribers.capacity() {
            group.subscribers.retain(Responder::is_awaited);
        }
        group.subscribers.push(responder);
        pending
    }

    fn read_once_applied(self: &Arc<Self>, first: u64) -> Pending<(), StopReason> {
        let runtime = self.clone();
        self.status.when(move |status: &Status| {
            let is_applied = status.applied >= first && runtime.status.is_running();
            let reader = (is_applied || status.stopped.is_some()).then(|| runtime.clone())?;
            runtime
                .feed
                .pool
                .push([Box::new(move || reader.serve_group(first)) as Job]);
            Some(())
        })
    }

    fn serve_group(&self, first: u64) {
        let entries = self
            .applied_entries(first, BUFFER_BYTES, without_rejected)
            .wait();
        let group = lock(&self.feed.groups).remove(&first);
        for subscriber in group.into_iter().flat_map(|group| group.subscribers) {
            subscriber.send(entries.clone());
        }
    }
}

fn without_rejected<M: RawStateMachine>(applier: &Applier<M>, mut entries: Vec<Entry>) -> Entries {
    let count = entries.len() as u64;
    entries.retain(|entry| !applier.has_rejected(entry.position.index));
    (count, entries.into())
}
