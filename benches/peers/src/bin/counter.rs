//! One replica of a counter, with default settings. `../../compare` describes the protocol.

use std::error::Error;
use std::fs::File;
use std::io::{self, Read};
use std::time::{Duration, Instant};

use littleraft::Replica;
use littleraft::raw::Bytes;
use littleraft::status::State;
use littleraft_benches::Counter;
use tokio::task::JoinSet;
use tokio::time::sleep;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().collect();
    let [_, id, dir, addresses @ ..] = &arguments[..] else {
        return Err("usage: counter ID DIRECTORY ADDRESS...".into());
    };
    let replica = Replica::builder(id.parse::<u64>()?)
        .members((1u64..).zip(addresses.to_vec()))
        .data_dir(dir)
        .start(Counter::default)?;
    for line in io::stdin().lines() {
        let numbers: Result<Vec<u64>, _> = line?.split(' ').map(str::parse).collect();
        let [clients, size, pause, millis] = numbers?[..] else {
            return Err("expected four numbers".into());
        };
        let mut command = vec![0; size as usize];
        File::open("/dev/urandom")?.read_exact(&mut command)?;
        let command = Bytes::from(command);
        let start = Instant::now();
        let period = Duration::from_millis(millis);
        let tasks: JoinSet<_> = (0..clients)
            .map(|number| {
                let pause = Duration::from_millis(pause * number / clients);
                client(replica.clone(), command.clone(), pause, start + period..start + 2 * period)
            })
            .collect();
        let mut latencies = tasks.join_all().await.concat();
        latencies.sort_unstable();
        let is_leader = replica.status().state == State::Leader;
        let count = latencies.len();
        let median = latencies.get(count / 2).map_or(0.0, Duration::as_secs_f64);
        println!("[{is_leader}, {count}, {median}]");
    }
    Ok(())
}

/// Returns the latencies of the requests that succeed during the `measured` period.
async fn client(
    replica: Replica<Counter>,
    command: Bytes,
    pause: Duration,
    measured: std::ops::Range<Instant>,
) -> Vec<Duration> {
    let mut latencies = Vec::new();
    while Instant::now() < measured.end {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let sent = Instant::now();
        let response = replica.propose(Bytes::copy_from_slice(&command)).await;
        if response.is_err() {
            sleep(Duration::from_millis(20)).await;
        } else if measured.contains(&Instant::now()) {
            latencies.push(sent.elapsed());
        }
    }
    latencies
}
