//! Helpers for the benchmarks that compare our server with etcd.
#![allow(dead_code, reason = "each benchmark uses a subset")]

use std::path::PathBuf;
use std::time::Duration;

use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use littleraft_benches::{Bound, Flags, Report, Spread};
use littleraft_launcher::{Addresses, Product, poll};
use tonic::transport::Channel;

/// The interval at which a benchmark checks whether a server is ready.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The flags that select the servers.
#[derive(clap::Args)]
pub struct Servers {
    /// Our server
    #[arg(long, default_value = env!("CARGO_BIN_EXE_little-raft"))]
    little_raft: PathBuf,
    /// An earlier build of it, to compare with
    #[arg(long)]
    before: Option<PathBuf>,
    /// etcd, to compare with
    #[arg(long)]
    etcd: Option<PathBuf>,
    #[command(flatten)]
    pub flags: Flags,
    /// `cargo bench` passes this flag.
    #[arg(long, hide = true)]
    bench: bool,
}

impl Servers {
    /// Returns our server, followed by the servers to compare it with.
    pub fn products(&self) -> Vec<Product> {
        let ours = Product::little_raft(self.little_raft.clone());
        let before = self.before.clone().map(|program| {
            let mut product = Product::little_raft(program);
            product.name = "before";
            product
        });
        let etcd = self.etcd.clone().map(Product::etcd);
        [Some(ours), before, etcd].into_iter().flatten().collect()
    }
}

/// Reports one measurement for each of the [products](Servers::products), and the ratios of ours to the others.
/// `target` applies to the ratio to etcd.
pub fn compare<R>(
    report: &mut Report,
    what: &str,
    unit: &str,
    results: &[(&str, Vec<R>)],
    pick: fn(&R) -> f64,
    target: Option<Bound>,
) {
    let values = |rounds: &[R]| rounds.iter().map(pick).collect::<Vec<_>>();
    for (name, rounds) in results {
        report.figure(&format!("{what}: {name}"), unit, Spread::of(&values(rounds)));
    }
    for (name, rounds) in &results[1..] {
        let ratio = Spread::of_ratios(&values(&results[0].1), &values(rounds));
        let what = format!("{what}: little-raft / {name}");
        match target.filter(|_| *name == "etcd") {
            Some(target) => report.check(&what, "times", ratio, target),
            None => report.figure(&what, "times", ratio),
        }
    }
}

/// Connects to a member, waiting for it to start if necessary.
pub async fn connect(member: Addresses) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{}", member.client));
    let endpoint = endpoint.expect("URL should be valid");
    poll("a connection", POLL_INTERVAL, async || endpoint.connect().await.ok()).await
}

/// Returns the key with this number. Keys sort in the order of their numbers.
pub fn key(number: usize) -> String {
    format!("key/{number:08}")
}

/// Returns a request that writes the key with this number.
pub fn put(number: usize, value: Vec<u8>) -> PutRequest {
    PutRequest { key: key(number).into(), value: value.into(), ..PutRequest::default() }
}

/// Writes the keys `0..keys` in concurrent transactions. All values must have the same size.
pub async fn populate(
    member: Addresses,
    keys: usize,
    value: impl Fn(usize) -> Vec<u8> + Copy + Send + 'static,
) {
    const WRITERS: usize = 16;
    // Stay below the limits on the size of a transaction.
    let batch = (750_000 / value(0).len().max(1)).clamp(1, 100);
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        let mut client = KvClient::new(connect(member).await);
        writers.spawn(async move {
            for first in (writer * batch..keys).step_by(WRITERS * batch) {
                let puts = (first..keys.min(first + batch)).map(|number| RequestOp {
                    request: Some(Request::RequestPut(put(number, value(number)))),
                });
                let txn = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
                client.txn(txn).await.expect("transaction should succeed");
            }
        });
    }
    writers.join_all().await;
}
