//! A watch that resumes on another member must not lose, repeat or reorder events, regardless of
//! which member is killed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{CompactionRequest, PutRequest, RequestOp, TxnRequest};
use littleraft_launcher::client::{Client, Outcome};
use tokio::task::JoinHandle;
use tonic::Status;

use crate::cluster::replicas::COUNT;
use crate::cluster::{FAST_FAILOVER, TestCluster};
use crate::common::watches::{Watches, watch};
use crate::concurrency::block_on;

const PREFIX: &str = "key/";
const END: &str = "key0";
/// The key that is written last.
const LAST_KEY: &str = "key/last";
/// The number of keys in each transaction.
const TXN_KEYS: usize = 3;
/// The number of responses after which a watcher switches to another member even if its current
/// member is healthy.
const RESPONSES: usize = 50;
const KILLS: usize = 8;
const PAUSE: Duration = Duration::from_millis(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The keys of each revision, in order.
type ReceivedEvents = BTreeMap<i64, Vec<String>>;

fn keys(number: usize) -> [String; TXN_KEYS] {
    ["a", "b", "c"].map(|part| format!("{PREFIX}{number:06}/{part}"))
}

/// Writes transactions through each member in turn until aborted. Returns the task and the latest
/// acknowledged revision.
fn write(clients: &[Client]) -> (JoinHandle<()>, Arc<AtomicI64>) {
    let newest = Arc::new(AtomicI64::new(0));
    let clients = clients[..COUNT].to_vec();
    let acknowledged = Arc::clone(&newest);
    let writing = tokio::spawn(async move {
        for number in 0..usize::MAX {
            let put = |key: String| RequestOp {
                request: Some(Request::RequestPut(PutRequest {
                    key: key.into(),
                    ..PutRequest::default()
                })),
            };
            let txn = TxnRequest { success: keys(number).map(put).into(), ..TxnRequest::default() };
            let mut kv = KvClient::new(clients[number % COUNT].channel());
            // Ignore failures here. The test determines at the end whether the failed requests took
            // effect.
            if let Ok(Ok(response)) = tokio::time::timeout(REQUEST_TIMEOUT, kv.txn(txn)).await {
                let header = response.into_inner().header.expect("response should have a header");
                acknowledged.fetch_max(header.revision, Ordering::Relaxed);
            }
            tokio::time::sleep(PAUSE).await;
        }
    });
    (writing, newest)
}

/// Writes the last key. Returns its revision.
async fn write_last(cluster: &mut TestCluster) -> i64 {
    let put = async |cluster: &TestCluster| {
        for client in &cluster.clients[..COUNT] {
            if let Outcome::Acknowledged { revision } =
                client.put(LAST_KEY, "", REQUEST_TIMEOUT).await
            {
                return Some(revision);
            }
        }
        None
    };
    cluster.until("the last write", put).await
}

fn next_revision(received: &ReceivedEvents) -> i64 {
    received.last_key_value().map_or(1, |(last, _)| *last) + 1
}

/// Reads watch events from one member until the member fails or has sent `RESPONSES` responses.
/// Returns whether the event for the last write was received. Each revision must arrive exactly
/// once and with all of its events.
async fn listen(client: &Client, received: &mut ReceivedEvents) -> Result<bool, Status> {
    let first = RequestUnion::CreateRequest(watch(PREFIX, END, next_revision(received)));
    let mut watches = Watches::open_with(client.channel(), first, false).await?;
    for _ in 0..RESPONSES {
        let Some(response) = watches.next_or_end().await? else {
            return Ok(false);
        };
        assert!(!response.canceled, "{response:?}");
        let next = next_revision(received);
        for event in response.events {
            let kv = event.kv.expect("event should have a key");
            assert!(kv.mod_revision >= next, "revision {} was repeated", kv.mod_revision);
            let key = String::from_utf8(kv.key.into()).expect("key should be UTF-8");
            let is_last = key == LAST_KEY;
            received.entry(kv.mod_revision).or_default().push(key);
            if is_last {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns all written keys, by revision.
async fn written(cluster: &mut TestCluster) -> ReceivedEvents {
    let send_request =
        async |cluster: &TestCluster| cluster.clients[0].get_all(PREFIX, None).await.ok();
    let (_, keys) = cluster.until("all keys", send_request).await;
    let mut written = ReceivedEvents::new();
    for kv in keys {
        let key = String::from_utf8(kv.key.into()).expect("key should be UTF-8");
        written.entry(kv.mod_revision).or_default().push(key);
    }
    written
}

/// Asserts that the watcher received every event up to the test's final write. Later revisions are
/// ignored, because a write that was still in flight when the writer stopped may be committed after
/// the final write.
async fn assert_complete(received: &ReceivedEvents, cluster: &mut TestCluster) {
    let written = written(cluster).await;
    let revisions = 0..next_revision(received);
    let wrong = revisions.filter(|revision| received.get(revision) != written.get(revision));
    let wrong: Vec<_> =
        wrong.map(|revision| (revision, received.get(&revision), written.get(&revision))).collect();
    assert!(wrong.is_empty(), "mismatches (revision, received, written): {wrong:?}");
}

#[test]
fn watcher_switching_members_receives_each_revision_once() {
    block_on(async {
        let mut cluster = TestCluster::start(&FAST_FAILOVER).await;
        let (writing, newest) = write(&cluster.clients);
        let clients = cluster.clients.clone();
        let watcher = tokio::spawn(async move {
            let mut received = ReceivedEvents::new();
            let mut switches = 0;
            // If the member was killed, move on to the next one.
            while !matches!(listen(&clients[switches % COUNT], &mut received).await, Ok(true)) {
                switches += 1;
            }
            (received, switches)
        });
        for _ in 0..KILLS {
            let target = newest.load(Ordering::Relaxed) + 60;
            let has_more =
                async |_: &TestCluster| (newest.load(Ordering::Relaxed) >= target).then_some(());
            cluster.until("more writes", has_more).await;
            let leader = cluster.wait_for_leader().await;
            cluster.replicas.kill(leader);
            let target = newest.load(Ordering::Relaxed) + 5;
            let has_more =
                async |_: &TestCluster| (newest.load(Ordering::Relaxed) >= target).then_some(());
            cluster.until("writes while the member is down", has_more).await;
            cluster.replicas.start(leader);
        }
        cluster.wait_for_leader().await;
        writing.abort();
        drop(writing.await);
        write_last(&mut cluster).await;
        let (received, switches) = watcher.await.expect("watcher should receive no duplicates");
        assert_complete(&received, &mut cluster).await;
        println!("{} revisions at {switches} members", received.len());
    });
}

/// The leader has compacted the entries that a lagging member needs, so the member receives a
/// snapshot while a client has a watch open on that member.
#[test]
fn watch_across_snapshot_misses_nothing_or_is_canceled() {
    block_on(async {
        let mut cluster = TestCluster::start(&["--snapshot-count=20"]).await;
        for is_compacted in [false, true] {
            let lagging = (cluster.wait_for_leader().await + 1) % COUNT;
            let mut received = written(&mut cluster).await;
            cluster.replicas.kill(lagging);
            let (writing, newest) = write(&cluster.clients);
            let target = next_revision(&received) + 200;
            let has_more =
                async |_: &TestCluster| (newest.load(Ordering::Relaxed) >= target).then_some(());
            cluster.until("writes while the member is down", has_more).await;
            writing.abort();
            drop(writing.await);
            let revision = write_last(&mut cluster).await;
            if is_compacted {
                let request = CompactionRequest { revision, physical: false };
                let mut kv = KvClient::new(cluster.clients[(lagging + 1) % COUNT].channel());
                kv.compact(request).await.expect("compaction should succeed");
            }
            cluster.replicas.start(lagging);
            let client = cluster.clients[lagging].clone();
            if is_compacted {
                let open = async |_: &TestCluster| {
                    let first =
                        RequestUnion::CreateRequest(watch(PREFIX, END, next_revision(&received)));
                    let opened = Watches::open_with(client.channel(), first, false);
                    opened.await.ok()
                };
                let mut watches = cluster.until("a watch on the restarted member", open).await;
                assert!(watches.next().await.created);
                let received = watches.next().await;
                assert_eq!((received.canceled, received.compact_revision), (true, revision));
            } else {
                while !matches!(listen(&client, &mut received).await, Ok(true)) {}
                assert_complete(&received, &mut cluster).await;
            }
        }
    });
}
