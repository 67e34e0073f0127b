//! Compares our server with etcd on a large data set. Measures the time to restart, to take a
//! backup, and for a new member to catch up.
//!
//! `large --etcd path [--little-raft path] [--gigabytes 8] [--only-restart] [--dir path] [--json]`

mod member;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use etcd_client::{Client, Txn, TxnOp};
use little_raft_benches::{Bound, Options, Report, Spread};
use member::{Member, free_url};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

const WRITERS: usize = 16;
const VALUE_BYTES: usize = 15_000;
/// The number of keys per transaction.
const KEYS_PER_TXN: usize = 50;

/// The name and duration in seconds of each step.
type Times = Vec<(&'static str, f64)>;

fn main() -> ExitCode {
    let options = Options::from_command_line();
    let etcd: String = options
        .find("--etcd")
        .expect("--etcd must be the path of the etcd binary");
    let default = "../../target/release/little-raft".to_owned();
    let ours = options.or("--little-raft", default);
    let ours = format!("{ours} serve");
    let mut report = Report::new("large", &options);
    let runtime = Runtime::new().expect("runtime should start");
    let [ours, theirs] = [("little-raft", ours), ("etcd", etcd)].map(|(name, program)| {
        let times = runtime.block_on(measure(&program, &options));
        for (what, seconds) in &times {
            report.figure(&format!("{name}: {what}"), "s", Spread::of(&[*seconds]));
        }
        times
    });
    for ((what, ours), (_, theirs)) in ours.iter().zip(&theirs).skip(1) {
        let ratio = Spread::of(&[ours / theirs]);
        let name = format!("little-raft over etcd: {what}");
        report.bar(&name, "times", ratio, Bound::AtMost(1.0));
    }
    report.finish()
}

async fn measure(program: &str, options: &Options) -> Times {
    let dir: PathBuf = options.find("--dir").unwrap_or_else(std::env::temp_dir);
    let gigabytes = options.or("--gigabytes", 8);
    let keys = gigabytes * 1_000_000_000 / VALUE_BYTES;
    let mut times = Times::new();
    let mut begun = Instant::now();
    let mut note = |what| {
        times.push((what, begun.elapsed().as_secs_f64()));
        begun = Instant::now();
    };

    let peer = free_url();
    let mut first = Member::start(program, &dir, "first", &peer, "");
    write(&first, keys).await;
    note("writing");
    first.restart();
    let mut client = first.ready(keys as i64).await;
    note("a restart");
    if !options.has("--only-restart") {
        backup(&mut client, &dir.join("large-backup")).await;
        note("a backup");
        let second = free_url();
        let added = client.member_add([&second[..]], None).await;
        added.expect("member should be added");
        let others = format!("first={peer}");
        let second = Member::start(program, &dir, "second", &second, &others);
        second.ready(keys as i64).await;
        note("a new member");
    }
    times
}

/// Writes incompressible values.
async fn write(member: &Member, keys: usize) {
    member.ready(0).await;
    let mut writing = JoinSet::new();
    for writer in 0..WRITERS {
        let client = Client::connect([&member.client], None).await;
        let mut client = client
            .expect("server should accept connections")
            .kv_client();
        writing.spawn(async move {
            for first in (writer * KEYS_PER_TXN..keys).step_by(WRITERS * KEYS_PER_TXN) {
                let numbers = first..keys.min(first + KEYS_PER_TXN);
                let puts = numbers.map(|n| TxnOp::put(format!("key/{n:08}"), value(n), None));
                let txn = Txn::new().and_then(puts.collect::<Vec<_>>());
                client.txn(txn).await.expect("transaction should succeed");
            }
        });
    }
    writing.join_all().await;
}

fn value(seed: usize) -> Vec<u8> {
    let mut state = seed as u64 + 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    (0..VALUE_BYTES / 8).flat_map(|_| next()).collect()
}

async fn backup(client: &mut Client, path: &Path) {
    use std::io::Write;
    let mut file = std::fs::File::create(path).expect("backup file should be writable");
    let mut pieces = client
        .snapshot()
        .await
        .expect("snapshot download should succeed");
    while let Some(piece) = pieces
        .message()
        .await
        .expect("snapshot download should succeed")
    {
        file.write_all(piece.blob())
            .expect("backup file should be writable");
    }
    file.sync_all().expect("backup file should be writable");
    std::fs::remove_file(path).expect("backup file should be removable");
}
