//! The clients and the protocol of `compare`, which are the same for each Rust library.

pub mod groups;

use std::error::Error;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The result of a benchmark's operation. Any error ends the process.
pub type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// One replica of a counter. `compare` describes the requests on its standard input.
#[derive(Parser)]
pub struct Arguments {
    /// The position of this replica's address, starting at 1.
    pub id: u64,
    /// The directory for the log.
    pub dir: PathBuf,
    /// The addresses of all replicas.
    pub addresses: Vec<String>,
}

/// A replica of any library.
pub trait Client: Clone + Send + 'static {
    /// Returns whether this replica is the leader.
    fn is_leader(&self) -> bool;

    /// Proposes a command, and returns whether it was applied.
    fn write(&self, command: Vec<u8>) -> impl Future<Output = bool> + Send;

    /// Returns the latencies of `rate` writes per second that arrive at random times.
    fn write_at_random(&self, _: &[u8], _rate: u64, _: Range<Instant>) -> Outcome<Vec<Duration>> {
        Err("this library has no benchmark of random arrivals".into())
    }
}

/// Answers the requests on the standard input.
pub async fn serve(client: impl Client) -> Outcome {
    // A library may need the runtime's only thread in the meantime.
    let (sender, mut lines) = mpsc::unbounded_channel();
    thread::spawn(move || io::stdin().lines().try_for_each(|line| sender.send(line)));
    while let Some(line) = lines.recv().await {
        let mut latencies = run(&client, &line?).await?;
        latencies.sort_unstable();
        let count = latencies.len();
        let [median, p99] = [50, 99]
            .map(|percent| latencies.get(count * percent / 100).map_or(0.0, Duration::as_secs_f64));
        println!("[{}, {count}, {median}, {p99}]", client.is_leader());
    }
    Ok(())
}

async fn run(client: &impl Client, request: &str) -> Outcome<Vec<Duration>> {
    let words = request.trim_start_matches("random ").split(' ');
    let numbers: Vec<u64> = words.map(str::parse).collect::<Result<_, _>>()?;
    match numbers[..] {
        [rate, size, millis] if request.starts_with("random ") => {
            client.write_at_random(&random_bytes(size)?, rate, second_period(millis))
        }
        [clients, size, pause, millis] => {
            let (command, measured) = (random_bytes(size)?, second_period(millis));
            let start = |number| {
                let pause = Duration::from_millis(pause * number / clients);
                write_repeatedly(client.clone(), command.clone(), pause, measured.clone())
            };
            Ok((0..clients).map(start).collect::<JoinSet<_>>().join_all().await.concat())
        }
        _ => Err(format!("invalid request: {request}").into()),
    }
}

fn random_bytes(size: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; size as usize];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn second_period(millis: u64) -> Range<Instant> {
    let (start, period) = (Instant::now(), Duration::from_millis(millis));
    start + period..start + 2 * period
}

/// Returns the latencies of the writes that succeed during the `measured` period.
async fn write_repeatedly(
    client: impl Client,
    command: Vec<u8>,
    pause: Duration,
    measured: Range<Instant>,
) -> Vec<Duration> {
    let mut latencies = Vec::new();
    while Instant::now() < measured.end {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let sent = Instant::now();
        if !client.write(command.clone()).await {
            sleep(groups::BACKOFF).await;
        } else if measured.contains(&Instant::now()) {
            latencies.push(sent.elapsed());
        }
    }
    latencies
}
