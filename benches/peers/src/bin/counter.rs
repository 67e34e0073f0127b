//! One replica of a counter, with default settings. `../../compare` describes the protocol.
//!
//! It uses TLS if `SECRET_FILE` or `PEM_FILE` is set. The latter has a self-signed certificate and
//! its key.

use std::error::Error;
use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, Read};
use std::ops::Range;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use littleraft::Replica;
use littleraft::config::Tls;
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
    let builder = Replica::builder(id.parse::<u64>()?).members((1u64..).zip(addresses.to_vec()));
    let builder = match (std::env::var("SECRET_FILE"), std::env::var("PEM_FILE")) {
        (Ok(file), _) => builder.tls(Tls::from_secret_file(file)),
        (_, Ok(file)) => builder.tls(Tls::from_files(&file, &file, &file)),
        // The other libraries have no TLS either.
        _ => builder.allow_unauthenticated(),
    };
    let replica = builder.data_dir(dir).start(Counter::default)?;
    for line in io::stdin().lines() {
        let line = line?;
        let is_random = line.starts_with("random ");
        let words = line.trim_start_matches("random ").split(' ');
        let numbers: Vec<u64> = words.map(str::parse).collect::<Result<_, _>>()?;
        let mut latencies = match numbers[..] {
            [rate, size, millis] if is_random => {
                random_arrivals(&replica, &random_bytes(size)?, rate, second_period(millis))
            }
            [clients, size, pause, millis] => {
                let (command, measured) = (random_bytes(size)?, second_period(millis));
                let start_client = |number| {
                    let pause = Duration::from_millis(pause * number / clients);
                    client(replica.clone(), command.clone(), pause, measured.clone())
                };
                (0..clients).map(start_client).collect::<JoinSet<_>>().join_all().await.concat()
            }
            _ => return Err(format!("invalid request: {line}").into()),
        };
        latencies.sort_unstable();
        let is_leader = replica.status().state == State::Leader;
        let count = latencies.len();
        let [median, p99] = [50, 99]
            .map(|percent| latencies.get(count * percent / 100).map_or(0.0, Duration::as_secs_f64));
        println!("[{is_leader}, {count}, {median}, {p99}]");
    }
    Ok(())
}

fn random_bytes(size: u64) -> io::Result<Bytes> {
    let mut bytes = vec![0; size as usize];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes.into())
}

fn second_period(millis: u64) -> Range<Instant> {
    let (start, period) = (Instant::now(), Duration::from_millis(millis));
    start + period..start + 2 * period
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

/// Returns the latencies of the requests that succeed during the `measured` period.
async fn client(
    replica: Replica<Counter>,
    command: Bytes,
    pause: Duration,
    measured: Range<Instant>,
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
