//! Watch progress requests under a continuous write load.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use littleraft_launcher::client::Client;
use tokio::sync::Semaphore;
use tokio::time::{MissedTickBehavior, interval};

use crate::common::Server;
use crate::common::watches::{Watches, revision, watch};
use crate::concurrency::block_on;

const PREFIXES: usize = 200;
/// The number of operations per transaction, which is within the server's limit.
const OPS: usize = 100;
/// The interval at which Kubernetes sends progress requests. Kubernetes times out after three
/// seconds without a response.
const INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSES: usize = 20;
/// The maximum number of events that have been written but not received. Without a limit, the
/// backlog and the response time grow indefinitely on a host that writes faster than it sends.
const BACKLOG: usize = 16 * OPS;

/// Writes to each of `prefixes` in a loop, and takes one permit from `backlog` for each event.
async fn write(server: &Server, prefixes: Vec<usize>, backlog: &Semaphore) {
    let mut kv = server.kv().await;
    let put = |prefix: &usize| {
        let key = format!("{prefix:03}/key").into();
        let put = PutRequest { key, ..PutRequest::default() };
        let request = Some(Request::RequestPut(put));
        RequestOp { request }
    };
    let txn = TxnRequest { success: prefixes.iter().map(put).collect(), ..TxnRequest::default() };
    loop {
        let permits = backlog.acquire_many(prefixes.len() as u32).await;
        permits.expect("semaphore should be open").forget();
        kv.txn(txn.clone()).await.expect("write should succeed");
    }
}

/// A pending progress request.
struct ProgressRequest {
    started_at: Instant,
    /// The minimum revision that the response must report.
    newest: i64,
}

/// Requests progress periodically and returns the maximum response time.
async fn listen(mut watches: Watches, client: Client, backlog: &Semaphore) -> Duration {
    let mut requests = VecDeque::<ProgressRequest>::new();
    let mut notified = 0;
    let mut responses = 0;
    let mut longest = Duration::ZERO;
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while responses < RESPONSES {
        let response = tokio::select! {
            response = watches.next() => response,
            _ = ticks.tick() => {
                let (newest, _) = client.get_all("none", None).await.expect("read should succeed");
                watches.request_progress().await;
                let started_at = Instant::now();
                requests.push_back(ProgressRequest { started_at, newest });
                // If the read took longer than the interval, the next tick would already be due,
                // and the loop would have almost no time left to receive events.
                ticks.reset();
                continue;
            }
        };
        backlog.add_permits(response.events.len());
        let written = response.events.iter().filter_map(|event| event.kv.as_ref());
        if let Some(first) = written.map(|kv| kv.mod_revision).min() {
            assert!(first > notified, "revision {first} arrived after progress {notified}");
        } else {
            notified = revision(&response);
            responses += 1;
        }
        while let Some(request) = requests.front() {
            longest = longest.max(request.started_at.elapsed());
            assert!(longest < TIMEOUT, "no progress notification arrived");
            if request.newest > notified {
                break;
            }
            requests.pop_front();
        }
    }
    longest
}

/// The server must report progress even if the client's watches are never all caught up at the same
/// time.
#[test]
fn progress_is_reported_while_all_watches_are_busy() {
    let server = Server::single();
    block_on(async {
        let mut watches = Watches::open(server.channel().await).await;
        for prefix in 0..PREFIXES {
            let first = format!("{prefix:03}/");
            let end = format!("{prefix:03}0");
            watches.watch(watch(&first, &end, 0)).await;
        }
        let prefixes: Vec<usize> = (0..PREFIXES).collect();
        let backlog = Semaphore::new(BACKLOG);
        let longest = tokio::select! {
            longest = listen(watches, server.client(), &backlog) => longest,
            _ = async { tokio::join!(
                write(&server, prefixes[..OPS].to_vec(), &backlog),
                write(&server, prefixes[OPS..].to_vec(), &backlog),
            ) } => unreachable!("the writers never finish"),
        };
        println!("maximum wait for progress: {longest:?}");
    });
}
