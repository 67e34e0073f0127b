//! A distributed computation that counts primes, and survives the failure of any one process.
//!
//! Run `compute 1`, `compute 2` and `compute 3`. The first two are workers, and the third submits
//! the tasks and collects the results. The results are in the data directories, so a restarted
//! process continues the computation.
use std::collections::BTreeMap;
use std::error::Error;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use littleraft::{Context, Replica, StateMachine};
use serde::{Deserialize, Serialize};

const TASKS: u64 = 100;
const NUMBERS_PER_TASK: u64 = 10_000;
/// The time after which an unfinished task is given to another worker.
const LEASE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default, Serialize, Deserialize)]
struct Computation {
    /// The unfinished tasks, each with the time at which its lease expires.
    tasks: BTreeMap<u64, SystemTime>,
    results: BTreeMap<u64, u64>,
}

/// Repeating a command is harmless, so callers can retry after any error.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Command {
    Submit,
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
            Command::Submit if self.tasks.is_empty() && self.results.is_empty() => {
                self.tasks = (0..TASKS).map(|task| (task, context.time)).collect();
            }
            Command::Submit => {}
            Command::Claim => {
                let mut tasks = self.tasks.iter_mut();
                let (task, expiry) = tasks.find(|(_, expiry)| **expiry <= context.time)?;
                *expiry = context.time + LEASE;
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
}

fn main() -> Result<(), Box<dyn Error>> {
    let id: u64 = std::env::args()
        .nth(1)
        .ok_or("usage: compute 1|2|3")?
        .parse()?;
    let members = [1, 2, 3].map(|id| (id, format!("127.0.0.1:720{id}")));
    let builder = Replica::builder(id).members(members);
    let replica = builder
        .data_dir(format!("compute-{id}"))
        .start(Computation::default)?;
    let run = if id == 3 { collect } else { work };
    while let Err(error) = run(&replica) {
        if let Some(reason) = replica.status().stopped {
            return Err(reason.into());
        }
        eprintln!("retrying: {error}");
        sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn work(replica: &Replica<Computation>) -> Result<(), Box<dyn Error>> {
    loop {
        let Some(task) = replica.propose(Command::Claim).wait()? else {
            sleep(POLL_INTERVAL);
            continue;
        };
        println!(
            "claimed task {task} from leader {:?}",
            replica.status().leader
        );
        let numbers = task * NUMBERS_PER_TASK..(task + 1) * NUMBERS_PER_TASK;
        let is_prime =
            |n: &u64| *n > 1 && (2..=n.isqrt()).all(|divisor| !n.is_multiple_of(divisor));
        let result = numbers.filter(is_prime).count() as u64;
        println!("computed task {task}");
        replica.propose(Command::Complete { task, result }).wait()?;
    }
}

/// The collector has no state of its own, so its failure loses nothing.
fn collect(replica: &Replica<Computation>) -> Result<(), Box<dyn Error>> {
    replica.propose(Command::Submit).wait()?;
    while !replica.read(|state| state.tasks.is_empty()).wait()? {
        sleep(POLL_INTERVAL);
    }
    let total: u64 = replica.read(|state| state.results.values().sum()).wait()?;
    println!("primes below {}: {total}", TASKS * NUMBERS_PER_TASK);
    Ok(())
}
