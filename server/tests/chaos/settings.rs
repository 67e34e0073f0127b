//! The duration and seed of a run.

use std::time::{Duration, SystemTime};

const SECONDS: &str = "LITTLE_RAFT_CHAOS_SECONDS";
const SEED: &str = "LITTLE_RAFT_CHAOS_SEED";
const SECONDS_DEFAULT: u64 = 60;

pub struct Settings {
    pub seed: u64,
    /// How long to inject faults before clearing them and checking the results.
    pub time: Duration,
}

impl Settings {
    pub fn from_environment() -> Self {
        let clock = || {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
            now.expect("clock should be after the Unix epoch").as_secs()
        };
        Self {
            seed: number(SEED).unwrap_or_else(clock),
            time: Duration::from_secs(number(SECONDS).unwrap_or(SECONDS_DEFAULT)),
        }
    }

    /// Returns the command that repeats this run. The same seed injects the same faults in the same
    /// order, but their effects differ from run to run.
    pub fn command(&self) -> String {
        format!(
            "{SEED}={} {SECONDS}={} server/run-tests --test chaos -- --nocapture",
            self.seed,
            self.time.as_secs()
        )
    }
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
}
