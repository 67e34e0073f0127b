//! Compares watches on single-member clusters of our server and etcd. Measures the latency from a
//! write until 1,000 watchers receive it, and the memory use with one million keys and 10,000
//! watches.
//!
//! `watches --etcd path [--little-raft path] [--rounds 5] [--watchers 1000] [--writes 50] [--keys
//! 1000000] [--watches 10000] [--dir path] [--json]`

mod side;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use little_raft_api::etcdserverpb::request_op::Request;
use little_raft_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest, WatchResponse};
use little_raft_benches::{Bound, Options, Product, Report, Spread};
use side::Side;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tonic::Streaming;

/// The number of connections shared by all clients.
const CONNECTIONS: usize = 16;
/// The number of keys per transaction.
const KEYS_PER_TXN: usize = 100;
const WRITERS: usize = 16;
const VALUE_BYTES: usize = 100;
/// The idle time before memory is measured, so that the server can free temporary allocations.
const REST: Duration = Duration::from_secs(10);

/// The latency from a write until a watcher receives it, in milliseconds.
struct Delays {
    median: f64,
    p99: f64,
}

fn main() -> ExitCode {
    let options = Options::from_command_line();
    let rounds: usize = options.or("--rounds", 5);
    let (watchers, writes) = (options.or("--watchers", 1000), options.or("--writes", 50));
    let (keys, watches) = (
        options.or("--keys", 1_000_000),
        options.or("--watches", 10_000),
    );
    let mut report = Report::new("watches", &options);
    let runtime = Runtime::new().expect("runtime should start");
    let sides = sides(&options);
    let mut delays = sides.each_ref().map(|_| Vec::new());
    for _ in 0..rounds {
        for (side, delays) in sides.iter().zip(&mut delays) {
            delays.push(runtime.block_on(delay(side, watchers, writes)));
        }
    }
    let of = |pick: fn(&Delays) -> f64| {
        let picked = delays
            .each_ref()
            .map(|rounds| rounds.iter().map(pick).collect());
        picked as [Vec<f64>; 2]
    };
    for (what, [ours, theirs]) in [
        ("median", of(|round| round.median)),
        ("99th", of(|round| round.p99)),
    ] {
        for (side, delays) in sides.iter().zip([&ours, &theirs]) {
            report.figure(&format!("{}: {what}", side.name), "ms", Spread::of(delays));
        }
        let ratio = Spread::of_ratios(&ours, &theirs);
        let name = format!("little-raft over etcd: {what}");
        report.bar(&name, "times", ratio, Bound::AtMost(1.0));
    }
    let memory = sides.each_ref().map(|side| {
        let mib = runtime.block_on(memory(side, keys, watches));
        report.figure(&format!("{}: memory", side.name), "MiB", Spread::of(&[mib]));
        mib
    });
    let ratio = Spread::of(&[memory[0] / memory[1]]);
    report.bar(
        "little-raft over etcd: memory",
        "times",
        ratio,
        Bound::AtMost(0.5),
    );
    report.finish()
}

fn sides(options: &Options) -> [Side; 2] {
    let dir: PathBuf = options.find("--dir").unwrap_or_else(std::env::temp_dir);
    let ours = options.or("--little-raft", PathBuf::from("target/release/little-raft"));
    let etcd: PathBuf = options
        .find("--etcd")
        .expect("--etcd must be the path of the etcd binary");
    [
        Side::start(&Product::little_raft(ours), &dir),
        Side::start(&Product::etcd(etcd), &dir),
    ]
}

/// Measures watch latency. Each write is sent only after all watchers have received the previous
/// write.
async fn delay(side: &Side, watchers: usize, writes: usize) -> Delays {
    let begun = Instant::now();
    let heard = Arc::new(Semaphore::new(0));
    let mut listening = JoinSet::new();
    for answers in open(side, watchers, |_| ("event/".into(), "event0".into())).await {
        listening.spawn(listen(answers, writes, begun, Arc::clone(&heard)));
    }
    let mut kv = side.kv().await;
    for _ in 0..writes {
        let sent = begun.elapsed().as_nanos() as u64;
        let put = PutRequest {
            key: "event/key".into(),
            value: sent.to_le_bytes().to_vec().into(),
            ..PutRequest::default()
        };
        kv.put(put).await.expect("put should succeed");
        let all = heard.acquire_many(watchers as u32).await;
        all.expect("semaphore should be open").forget();
    }
    let mut millis: Vec<f64> = listening.join_all().await.into_iter().flatten().collect();
    millis.sort_by(f64::total_cmp);
    Delays {
        median: millis[millis.len() / 2],
        p99: millis[millis.len() * 99 / 100],
    }
}

/// Returns the latency of each watch event. The latency is computed from the event's value, which
/// holds the time at which the write was sent.
async fn listen(
    mut answers: Streaming<WatchResponse>,
    count: usize,
    begun: Instant,
    heard: Arc<Semaphore>,
) -> Vec<f64> {
    let mut millis = Vec::new();
    while millis.len() < count {
        let answer = answers.message().await.expect("watch should succeed");
        let now = begun.elapsed().as_nanos() as u64;
        for event in answer.expect("watch stream should stay open").events {
            let value = event.kv.expect("event should have a key").value;
            let sent =
                u64::from_le_bytes(value[..].try_into().expect("value should be a timestamp"));
            millis.push((now - sent) as f64 / 1e6);
            heard.add_permits(1);
        }
    }
    millis
}

/// Opens `count` watches, each on its own stream, and waits until all are established.
async fn open(
    side: &Side,
    count: usize,
    range: fn(usize) -> (String, String),
) -> Vec<Streaming<WatchResponse>> {
    let mut opening = JoinSet::new();
    for connection in 0..CONNECTIONS {
        let client = side.watch_client().await;
        opening.spawn(async move {
            let mut opened = Vec::new();
            for number in (connection..count).step_by(CONNECTIONS) {
                opened.push(side::watch(client.clone(), range(number)).await);
            }
            opened
        });
    }
    opening.join_all().await.into_iter().flatten().collect()
}

/// Returns the server's memory use in MiB with this many keys and watches.
async fn memory(side: &Side, keys: usize, watches: usize) -> f64 {
    let mut writing = JoinSet::new();
    for writer in 0..WRITERS {
        let mut kv = side.kv().await;
        writing.spawn(async move {
            for first in (writer * KEYS_PER_TXN..keys).step_by(WRITERS * KEYS_PER_TXN) {
                let numbers = first..keys.min(first + KEYS_PER_TXN);
                let txn = TxnRequest {
                    success: numbers.map(put).collect(),
                    ..TxnRequest::default()
                };
                kv.txn(txn).await.expect("transaction should succeed");
            }
        });
    }
    writing.join_all().await;
    let _watches = open(side, watches, |number| (key(number), String::new())).await;
    tokio::time::sleep(REST).await;
    side.memory_mib()
}

fn key(number: usize) -> String {
    format!("key/{number:08}")
}

fn put(number: usize) -> RequestOp {
    let put = PutRequest {
        key: key(number).into(),
        value: vec![b'v'; VALUE_BYTES].into(),
        ..PutRequest::default()
    };
    RequestOp {
        request: Some(Request::RequestPut(put)),
    }
}
