use std::sync::Arc;
use std::time::Duration;

use littleraft::raw::{DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot};
use littleraft_api::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest};

use super::hub::Hub;
use super::mailbox::Mailbox;
use crate::command::command::Kind;
use crate::store::{EventFilter, Store, encode};

/// A replica's store.
struct TestStore {
    store: Store,
    index: u64,
}

impl TestStore {
    fn with_puts(count: usize) -> Self {
        let store = Store::in_memory().expect("in-memory store should not fail");
        let mut replica = Self { store, index: 0 };
        for _ in 0..count {
            replica.apply(Kind::Put(PutRequest { key: "key".into(), ..PutRequest::default() }));
        }
        replica
    }

    fn apply(&mut self, command: Kind) {
        self.index += 1;
        let position = LogId::new(self.index, 1);
        let command = encode(command);
        let applied = self.store.execute(position, 0, &command);
        applied.expect("command should succeed");
        self.commit();
    }

    fn commit(&mut self) {
        let position = LogId::new(self.index, 1);
        let committed = self.store.commit(position, &LibraryState::default());
        committed.expect("in-memory store should not fail");
    }

    /// Installs a snapshot of another replica's store.
    fn restore(&mut self, other: &Self) {
        let mut bytes = Vec::new();
        let mut snapshot = other.store.snapshot().expect("in-memory store should not fail");
        snapshot.write_to(&mut bytes).expect("writing to a Vec should not fail");
        self.store.restore(&mut &bytes[..]).expect("snapshot should be valid");
        self.index = other.index;
        self.commit();
    }
}

/// Reads pending events as a stream would. Returns their revisions, or `None` if they have been
/// compacted.
async fn read(hub: &Hub, mailbox: &Mailbox) -> Option<Vec<i64>> {
    hub.wait_dispatched(hub.revision()).await;
    let mut revisions = Vec::new();
    let mut next = mailbox.take().await.revision;
    while next <= hub.dispatched() {
        let (events, _) = hub.source.next(&EventFilter::all(), next).await.unwrap()?;
        let written = events.events.iter().filter_map(|event| event.kv.as_ref());
        revisions.extend(written.map(|kv| kv.mod_revision));
        next = events.up_to + 1;
    }
    Some(revisions)
}

/// A replica that lags far behind receives a snapshot, which advances its revision and replaces its
/// records.
#[tokio::test]
async fn watch_continues_across_snapshot_install() {
    let mut lagging = TestStore::with_puts(3);
    let mut leader = TestStore::with_puts(50_000);
    let hub = Arc::new(Hub::new(lagging.store.reader(), Duration::from_secs(1)));
    let mailbox = hub.open();
    assert!(hub.add(&EventFilter::all(), 0, &mailbox));
    tokio::spawn({
        let hub = Arc::clone(&hub);
        async move { hub.run().await }
    });
    lagging.restore(&leader);
    let missed: Vec<i64> = (5..=50_001).collect();
    assert_eq!(read(&hub, &mailbox).await, Some(missed));

    // The next snapshot has compacted some of the events that the watch needs.
    for revision in [50_002, 50_003] {
        leader.apply(Kind::Put(PutRequest { key: "key".into(), ..PutRequest::default() }));
        assert_eq!(leader.store.reader().revision(), revision);
    }
    leader.apply(Kind::Compact(CompactionRequest { revision: 50_003, physical: false }));
    lagging.restore(&leader);
    assert_eq!(read(&hub, &mailbox).await, None);
}

/// Previous values count toward the response size, so a small deletion can produce a large
/// response.
#[tokio::test]
async fn large_response_holds_a_memory_permit() {
    let mut replica = TestStore::with_puts(1);
    replica.apply(Kind::Put(PutRequest {
        key: "key".into(),
        value: vec![0; 1 << 20].into(),
        ..PutRequest::default()
    }));
    replica.apply(Kind::DeleteRange(DeleteRangeRequest {
        key: "key".into(),
        ..DeleteRangeRequest::default()
    }));
    let hub = Hub::new(replica.store.reader(), Duration::from_secs(1));
    let filter = EventFilter { puts: false, ..EventFilter::all() };
    for (prev_kv, is_large) in [(false, false), (true, true)] {
        let filter = EventFilter { prev_kv, ..filter.clone() };
        let read = hub.source.next(&filter, 2).await.unwrap();
        let (events, memory) = read.expect("events should not be compacted");
        assert_eq!((events.events.len(), events.up_to), (1, 4));
        assert_eq!(memory.is_some(), is_large);
    }
}

/// The hub dispatches revisions before it updates `dispatched`. In that interval, a batch of events
/// may end at the last flushed revision, and the watch must still read the later revisions.
#[tokio::test]
async fn watch_reads_events_during_a_dispatch() {
    let mut replica = TestStore::with_puts(0);
    let hub = Hub::new(replica.store.reader(), Duration::from_secs(1));
    let mailbox = hub.open();
    let filter = EventFilter::all();
    assert!(hub.add(&filter, 0, &mailbox));
    for key in ["a", "b", "c", "d", "e"] {
        replica.apply(Kind::Put(PutRequest { key: key.into(), ..PutRequest::default() }));
        if key == "c" {
            replica.store.flush().expect("in-memory store should not fail");
        }
    }
    // Simulate the hub's dispatch.
    for revision in 2..=6 {
        mailbox.put(0, revision);
    }
    let mut received = Vec::new();
    let mut next = 2;
    while mailbox.has(0) {
        let due = mailbox.take().await;
        let read = hub.read(&mailbox, due, &filter, &mut next).await.unwrap();
        let (events, ..) = read.expect("events should not be compacted");
        received.extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision));
    }
    assert_eq!(received, [2, 3, 4, 5, 6]);
}
