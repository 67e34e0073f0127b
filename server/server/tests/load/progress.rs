//! A client asks for its progress while others write without a pause.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use little_raft_api::etcdserverpb::request_op::Request;
use little_raft_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use little_raft_cli::demo::client::Client;
use tokio::time::{MissedTickBehavior, interval};

use crate::common::Server;
use crate::turns::block_on;
use crate::watches::{Watches, revision, watch};

const PREFIXES: usize = 200;
/// Most operations that a transaction may have.
const OPS: usize = 100;
/// Kubernetes asks so often, and gives up after three seconds.
const INTERVAL: Duration = Duration::from_millis(100);
/// A busy machine needs longer than Kubernetes waits.
const LONGEST: Duration = Duration::from_secs(15);
const ANSWERS: usize = 20;

/// Writes to each of these prefixes, again and again.
async fn write(server: &Server, prefixes: Vec<usize>) {
    let mut kv = server.kv().await;
    let put = |prefix: &usize| {
        let key = format!("{prefix:03}/key").into();
        let put = PutRequest {
            key,
            ..PutRequest::default()
        };
        let request = Some(Request::RequestPut(put));
        RequestOp { request }
    };
    let txn = TxnRequest {
        success: prefixes.iter().map(put).collect(),
        ..TxnRequest::default()
    };
    loop {
        kv.txn(txn.clone()).await.expect("it is written");
    }
}

/// A request for progress without an answer.
struct Asked {
    begun: Instant,
    /// The answer tells at least this revision.
    newest: i64,
}

/// Asks for progress all the time. Returns the longest time until an answer.
async fn listen(mut watches: Watches, client: Client) -> Duration {
    let (mut asked, mut told) = (VecDeque::<Asked>::new(), 0);
    let (mut answers, mut longest) = (0, Duration::ZERO);
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while answers < ANSWERS {
        let answer = tokio::select! {
            answer = watches.next() => answer,
            _ = ticks.tick() => {
                let (newest, _) = client.get_all("none", None).await.expect("it runs");
                watches.ask_for_progress().await;
                let begun = Instant::now();
                asked.push_back(Asked { begun, newest });
                continue;
            }
        };
        let written = answer.events.iter().filter_map(|event| event.kv.as_ref());
        if let Some(first) = written.map(|kv| kv.mod_revision).min() {
            assert!(first > told, "revision {first} comes after progress {told}");
        } else {
            told = revision(&answer);
            answers += 1;
        }
        while let Some(request) = asked.front() {
            longest = longest.max(request.begun.elapsed());
            assert!(longest < LONGEST, "no progress is told");
            if request.newest > told {
                break;
            }
            asked.pop_front();
        }
    }
    longest
}

/// There is no moment at which the client has all events of all its watches.
#[test]
fn progress_is_told_while_all_watches_of_a_stream_are_busy() {
    let server = Server::ours();
    block_on(async {
        let mut watches = Watches::open(server.channel().await).await;
        for prefix in 0..PREFIXES {
            let (first, end) = (format!("{prefix:03}/"), format!("{prefix:03}0"));
            watches.watch(watch(&first, &end, 0)).await;
        }
        let prefixes: Vec<usize> = (0..PREFIXES).collect();
        let longest = tokio::select! {
            longest = listen(watches, server.client()) => longest,
            _ = async { tokio::join!(
                write(&server, prefixes[..OPS].to_vec()),
                write(&server, prefixes[OPS..].to_vec()),
            ) } => unreachable!("they write until the end"),
        };
        println!("the longest wait for progress took {longest:?}");
    });
}
