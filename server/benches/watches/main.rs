//! Compares watches on single-member clusters of our server and etcd. Measures the latency from a
//! write until 1,000 watchers receive it, and the memory use with one million keys and 10,000
//! watches.

#[path = "../common/mod.rs"]
mod common;
mod target;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use littleraft_api::etcdserverpb::{PutRequest, WatchResponse};
use littleraft_benches::{Bound, Report};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tonic::Streaming;

use common::{compare, key};
use target::Target;

/// The number of connections shared by all clients.
const CONNECTIONS: usize = 16;
const VALUE_BYTES: usize = 100;
/// The idle time before memory is measured, so that the server can free temporary allocations.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// The latency from a write until a watcher receives it, in milliseconds.
struct Delays {
    median: f64,
    p99: f64,
}

#[derive(Parser)]
struct Options {
    /// The number of measurements
    #[arg(long, default_value = "5")]
    rounds: usize,
    /// The number of watchers of each write
    #[arg(long, default_value = "1000")]
    watchers: usize,
    /// The number of writes per measurement
    #[arg(long, default_value = "50")]
    writes: usize,
    /// The number of keys with which memory is measured
    #[arg(long, default_value = "1000000")]
    keys: usize,
    /// The number of watches with which memory is measured
    #[arg(long, default_value = "10000")]
    watches: usize,
    #[command(flatten)]
    servers: common::Servers,
}

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    let Options { rounds, watchers, writes, keys, watches, .. } = options;
    let mut report = Report::new("watches", options.servers.flags.json);
    let start = |product| Target::start(&product, &options.servers.flags.dir);
    let targets: Vec<Target> = options.servers.products().into_iter().map(start).collect();
    let mut delays: Vec<_> = targets.iter().map(|target| (target.name, Vec::new())).collect();
    for _ in 0..rounds {
        for (target, (_, delays)) in targets.iter().zip(&mut delays) {
            delays.push(delay(target, watchers, writes).await);
        }
    }
    let target = Some(Bound::AtMost(1.0));
    compare(&mut report, "median", "ms", &delays, |d| d.median, target);
    compare(&mut report, "p99", "ms", &delays, |d| d.p99, target);
    let mut mib = Vec::new();
    for target in &targets {
        mib.push((target.name, vec![memory(target, keys, watches).await]));
    }
    let target = Some(Bound::AtMost(0.5));
    compare(&mut report, "memory", "MiB", &mib, |mib| *mib, target);
    report.finish()
}

/// Measures watch latency. Each write is sent only after all watchers have received the previous
/// write.
async fn delay(target: &Target, watchers: usize, writes: usize) -> Delays {
    let started_at = Instant::now();
    let received = Arc::new(Semaphore::new(0));
    let mut listening = JoinSet::new();
    for responses in open(target, watchers, |_| ("event/".into(), "event0".into())).await {
        listening.spawn(listen(responses, writes, started_at, Arc::clone(&received)));
    }
    let mut kv = target.kv().await;
    for _ in 0..writes {
        let sent = started_at.elapsed().as_nanos() as u64;
        let put = PutRequest {
            key: "event/key".into(),
            value: sent.to_le_bytes().to_vec().into(),
            ..PutRequest::default()
        };
        kv.put(put).await.expect("put should succeed");
        let all = received.acquire_many(watchers as u32).await;
        all.expect("semaphore should be open").forget();
    }
    let mut millis: Vec<f64> = listening.join_all().await.into_iter().flatten().collect();
    millis.sort_by(f64::total_cmp);
    Delays { median: millis[millis.len() / 2], p99: millis[millis.len() * 99 / 100] }
}

/// Returns the latency of each watch event. The latency is computed from the event's value, which
/// holds the time at which the write was sent.
async fn listen(
    mut responses: Streaming<WatchResponse>,
    count: usize,
    started_at: Instant,
    received: Arc<Semaphore>,
) -> Vec<f64> {
    let mut millis = Vec::new();
    while millis.len() < count {
        let response = responses.message().await.expect("watch should succeed");
        let now = started_at.elapsed().as_nanos() as u64;
        for event in response.expect("watch stream should stay open").events {
            let value = event.kv.expect("event should have a key").value;
            let sent =
                u64::from_le_bytes(value[..].try_into().expect("value should be a timestamp"));
            millis.push((now - sent) as f64 / 1e6);
            received.add_permits(1);
        }
    }
    millis
}

/// Opens `count` watches, each on its own stream, and waits until all are established.
async fn open(
    target: &Target,
    count: usize,
    range: fn(usize) -> (String, String),
) -> Vec<Streaming<WatchResponse>> {
    let mut opening = JoinSet::new();
    for connection in 0..CONNECTIONS {
        let client = target.watch_client().await;
        opening.spawn(async move {
            let mut opened = Vec::new();
            for number in (connection..count).step_by(CONNECTIONS) {
                opened.push(target::watch(client.clone(), range(number)).await);
            }
            opened
        });
    }
    opening.join_all().await.into_iter().flatten().collect()
}

/// Returns the server's memory use in MiB with this many keys and watches.
async fn memory(target: &Target, keys: usize, watches: usize) -> f64 {
    common::populate(target.member, keys, |_| vec![b'v'; VALUE_BYTES]).await;
    let _watches = open(target, watches, |number| (key(number), String::new())).await;
    tokio::time::sleep(IDLE_TIME).await;
    target.memory_mib()
}
