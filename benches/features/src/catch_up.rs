//! The time from the start of a lagging follower until it has applied everything.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use std::time::Instant;

use littleraft::config::Config;
use littleraft::raw::{Bytes, RawStateMachine};
use littleraft::{Context, StateMachine};
use littleraft_benches::{Counter, temp_dir_in};
use serde::{Deserialize, Serialize};

use crate::bench::{Bench, Result};
use crate::cluster::Cluster;

const MEGABYTE: usize = 1_000_000;
const COMMAND_BYTES: usize = 128;
const VALUE_BYTES: usize = 250;
const PAIRS_PER_COMMAND: usize = 100;
const COPY_BYTES: usize = 250_000;
const TARGET: f64 = 0.3;

#[derive(Default, Serialize, Deserialize)]
struct Map(BTreeMap<String, String>);

impl StateMachine for Map {
    type Command = Vec<(String, String)>;
    type Response = ();

    fn apply(&mut self, pairs: Self::Command, _: &Context) {
        self.0.extend(pairs);
    }
}

pub fn run(bench: &mut Bench) -> Result<()> {
    let dir = bench.dir.clone();
    for (source, measure) in [("log", from_log as fn(&_, _) -> _), ("snapshot", from_snapshot)] {
        for megabytes in [20, 200] {
            bench.compare(
                (&format!("catch-up of {megabytes} MB from a {source}"), "MB/s"),
                Some(TARGET),
                |_| Ok(megabytes as f64 / measure(&dir, megabytes * MEGABYTE)?),
                |_| Ok(megabytes as f64 / copy(&dir, megabytes * MEGABYTE)?),
            )?;
        }
    }
    Ok(())
}

fn from_log(dir: &Path, bytes: usize) -> Result<f64> {
    let mut cluster = Cluster::start(dir, |builder| {
        let mut config = rare_snapshots();
        // The periodic snapshot would otherwise replace the entries that the follower lacks.
        config.retained_entries = Some(u64::MAX);
        builder.config(config).start(Counter::default)
    })?;
    cluster.followers[0].stop().wait()?;
    cluster.fill((0..bytes / COMMAND_BYTES).map(|_| Bytes::from_static(&[7; COMMAND_BYTES])))?;
    seconds_to_catch_up(&mut cluster)
}

fn from_snapshot(dir: &Path, bytes: usize) -> Result<f64> {
    let mut cluster = Cluster::start(dir, |builder| {
        let mut config = rare_snapshots();
        config.retained_entries = Some(0);
        config.catch_up_bytes = 0;
        builder.config(config).start(Map::default)
    })?;
    cluster.followers[0].stop().wait()?;
    let pair = |number| (format!("key-{number:012}"), "x".repeat(VALUE_BYTES));
    let firsts = (0..bytes / VALUE_BYTES).step_by(PAIRS_PER_COMMAND);
    cluster.fill(firsts.map(|first| (first..first + PAIRS_PER_COMMAND).map(pair).collect()))?;
    cluster.leader.take_snapshot().wait()?;
    seconds_to_catch_up(&mut cluster)
}

fn rare_snapshots() -> Config {
    let mut config = Config::default();
    config.snapshot_bytes = 1 << 30..=1 << 30;
    config
}

fn seconds_to_catch_up<M: RawStateMachine>(cluster: &mut Cluster<M>) -> Result<f64> {
    let start = Instant::now();
    cluster.restart(0)?;
    cluster.catch_up(&cluster.followers[0])?;
    Ok(start.elapsed().as_secs_f64())
}

/// Returns the seconds that it takes to send `bytes` over loopback to a synced file.
fn copy(dir: &Path, bytes: usize) -> Result<f64> {
    let dir = temp_dir_in(dir);
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut stream = TcpStream::connect(listener.local_addr()?)?;
    let mut file = File::create(dir.path().join("copy"))?;
    let start = Instant::now();
    let data = vec![7; COPY_BYTES];
    let sender =
        thread::spawn(move || (0..bytes / COPY_BYTES).try_for_each(|_| stream.write_all(&data)));
    let mut received = BufReader::with_capacity(COPY_BYTES, listener.accept()?.0);
    while let length @ 1.. = received.fill_buf()?.len() {
        file.write_all(received.buffer())?;
        received.consume(length);
    }
    file.sync_data()?;
    sender.join().expect("sender should not panic")?;
    Ok(start.elapsed().as_secs_f64())
}
