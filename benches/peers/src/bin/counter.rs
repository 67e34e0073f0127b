//! One replica of a counter, with default settings. `../../compare` describes the protocol.
//!
//! It uses TLS if `SECRET_FILE` or `PEM_FILE` is set. The latter has a self-signed certificate and
//! its key.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use littleraft::Replica;
use littleraft::config::Tls;
use littleraft::raw::Bytes;
use littleraft::status::State;
use littleraft_benches::Counter;
use littleraft_peers::{Arguments, Client, Outcome, serve};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let Arguments { id, dir, addresses } = Arguments::parse();
    let builder = Replica::builder(id).members((1u64..).zip(addresses));
    let builder = match (std::env::var("SECRET_FILE"), std::env::var("PEM_FILE")) {
        (Ok(file), _) => builder.tls(Tls::from_secret_file(file)),
        (_, Ok(file)) => builder.tls(Tls::from_files(&file, &file, &file)),
        // The other libraries have no TLS either.
        _ => builder.allow_unauthenticated(),
    };
    serve(Node(builder.data_dir(dir).start(Counter::default)?)).await
}

#[derive(Clone)]
struct Node(Replica<Counter>);

impl Client for Node {
    fn is_leader(&self) -> bool {
        self.0.status().state == State::Leader
    }

    async fn write(&self, command: Vec<u8>) -> bool {
        self.0.propose(Bytes::from(command)).await.is_ok()
    }

    fn write_at_random(
        &self,
        command: &[u8],
        rate: u64,
        measured: Range<Instant>,
    ) -> Outcome<Vec<Duration>> {
        Ok(random_arrivals(&self.0, command, rate, measured))
    }
}

/// Proposes `rate` commands per second without waiting for responses, and returns the latencies of
/// those that are due in the `measured` period. A latency starts at the scheduled time, so that a
/// stall counts for every command that it delays. A failure counts as the length of the period.
///
/// This uses threads, because tokio's timers have a resolution of one millisecond.
fn random_arrivals(
    replica: &Replica<Counter>,
    command: &[u8],
    rate: u64,
    measured: Range<Instant>,
) -> Vec<Duration> {
    let (sender, in_flight) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            for due in poisson_schedule(rate).take_while(|due| *due < measured.end) {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let response = replica.propose(Bytes::copy_from_slice(command));
                sender.send((due, response)).expect("receiver should be running");
            }
        });
        let latencies = in_flight.into_iter().filter_map(|(due, response)| {
            let latency = response.wait().map_or(measured.end - measured.start, |_| due.elapsed());
            measured.contains(&due).then_some(latency)
        });
        latencies.collect()
    })
}

/// Returns arrival times with exponentially distributed gaps, which are the same in every run.
fn poisson_schedule(rate: u64) -> impl Iterator<Item = Instant> {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    (0u64..).scan(Instant::now(), move |due, number| {
        let uniform = hasher.hash_one(number) as f64 / u64::MAX as f64;
        *due += Duration::from_secs_f64(-uniform.ln() / rate as f64);
        Some(*due)
    })
}
