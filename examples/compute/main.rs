//! A distributed computation that counts the primes below ten million.
//!
//! Start three workers, each in its own terminal. They store their data in `compute-1` to
//! `compute-3`, and use ports 7201 to 7203. The computation begins once all three are running.
//!
//! ```sh
//! cargo run --example compute -- 1
//! cargo run --example compute -- 2
//! cargo run --example compute -- 3
//! ```
//!
//! Each worker claims tasks, and prints them together with the current leader. At the end, each one
//! prints the total, 664579, and continues to run for the others until you press Ctrl-C.
//!
//! Kill any worker, and another one repeats its task once the lease has expired. Restart it, and it
//! catches up, even if you have deleted its directory. To start over, stop all workers and run
//! `rm -r compute-*`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error;
use std::time::{Duration, SystemTime};

use littleraft::{Context, Replica, StateMachine};
use littleraft_admin::shutdown_signal;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const TASKS: u64 = 500;
const NUMBERS_PER_TASK: u64 = 20_000;
/// The time after which an unfinished task is given to another worker.
const LEASE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default, Serialize, Deserialize)]
struct Computation {
    /// The unfinished tasks. Each claimed task has the time at which its lease expires.
    tasks: BTreeMap<u64, Option<SystemTime>>,
    results: BTreeMap<u64, u64>,
}

/// Repeating a command is harmless, so callers can retry after any error.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Command {
    /// Creates the tasks, unless another worker has done so.
    Submit {
        tasks: u64,
    },
    Claim,
    /// Removes the task and records its result atomically. With two commands, a crash between them
    /// would lose the result.
    Complete {
        task: u64,
        result: u64,
    },
}

impl StateMachine for Computation {
    type Command = Command;
    /// The task that was claimed.
    type Response = Option<u64>;

    fn apply(&mut self, command: Command, context: &Context) -> Option<u64> {
        match command {
            Command::Submit { tasks } if self.tasks.is_empty() && self.results.is_empty() => {
                self.tasks = (0..tasks).map(|task| (task, None)).collect();
            }
            Command::Submit { .. } => {}
            Command::Claim => {
                let (task, expiry) = self.tasks.iter_mut().find(|(_, expiry)| expiry.is_none())?;
                *expiry = Some(context.time + LEASE);
                return Some(*task);
            }
            Command::Complete { task, result } => {
                if self.tasks.remove(&task).is_some() {
                    self.results.insert(task, result);
                }
            }
        }
        None
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.tasks.values().flatten().min().copied()
    }

    /// Makes the tasks whose leases have expired available again.
    fn on_timer(&mut self, context: &Context) {
        for expiry in self.tasks.values_mut() {
            expiry.take_if(|expiry| *expiry <= context.time);
        }
    }
}

impl Computation {
    /// Returns the sum of the results, once all tasks are complete.
    fn total(&self) -> Option<u64> {
        self.tasks.is_empty().then(|| self.results.values().sum())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let id = std::env::args().nth(1).and_then(|id| id.parse().ok());
    let Some(id @ 1..=3) = id else {
        return Err("usage: compute 1|2|3".into());
    };

    let replica = Replica::builder(id)
        .members([1, 2, 3].map(|id| (id, format!("127.0.0.1:720{id}"))))
        .data_dir(format!("compute-{id}"))
        .start(Computation::default)?;
    let shutdown = shutdown_signal(replica.clone())?;
    let worker = replica.clone();
    tokio::spawn(async move {
        let compute = |task| async move {
            let result = spawn_blocking(move || count_primes(task)).await;
            result.expect("counting should not panic")
        };
        let total = run(&worker, TASKS, compute).await;
        println!("primes below {}: {total}", TASKS * NUMBERS_PER_TASK);
    });
    shutdown.await;
    // Returns the cause if the replica has failed.
    Ok(replica.stop().await?)
}

/// Works until all tasks are complete, and returns the total.
async fn run<F: Future<Output = u64>>(
    replica: &Replica<Computation>,
    tasks: u64,
    compute: impl Fn(u64) -> F,
) -> u64 {
    loop {
        match work(replica, tasks, &compute).await {
            Ok(total) => return total,
            Err(error) => eprintln!("retrying: {error}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A worker has no state of its own, so it can start again after any error.
async fn work<F: Future<Output = u64>>(
    replica: &Replica<Computation>,
    tasks: u64,
    compute: impl Fn(u64) -> F,
) -> Result<u64, Box<dyn Error + Send + Sync>> {
    replica.propose(Command::Submit { tasks }).await?;
    loop {
        if let Some(task) = replica.propose(Command::Claim).await? {
            if let Some(leader) = replica.status().leader {
                println!("claimed task {task} from leader {leader}");
            }
            let result = compute(task).await;
            replica.propose(Command::Complete { task, result }).await?;
        } else if let Some(total) = replica.read(Computation::total).await? {
            return Ok(total);
        } else {
            // Other workers hold the remaining leases.
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn count_primes(task: u64) -> u64 {
    let numbers = task * NUMBERS_PER_TASK..(task + 1) * NUMBERS_PER_TASK;
    let is_prime = |n: &u64| *n > 1 && (2..=n.isqrt()).all(|divisor| !n.is_multiple_of(divisor));
    numbers.filter(is_prime).count() as u64
}
