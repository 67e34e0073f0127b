//! The log of injected faults, and the shared clock of a run.

use std::fmt;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub struct Journal {
    started_at: Instant,
    /// When a link was first degraded, which may raise the election timeouts.
    pub degraded_at: OnceLock<Duration>,
    lines: Mutex<Vec<(Duration, String)>>,
}

impl Journal {
    pub fn new() -> Self {
        Self { started_at: Instant::now(), degraded_at: OnceLock::new(), lines: Mutex::default() }
    }

    /// Returns the time since the run began. Histories use the same clock, in nanoseconds.
    pub fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub fn record(&self, line: impl Into<String>) {
        let mut lines = self.lines.lock();
        lines.push((self.elapsed(), line.into()));
    }
}

impl fmt::Display for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.lines.lock();
        for (at, line) in lines.iter() {
            writeln!(f, "{:>12.3} {line}", at.as_secs_f64() * 1e3)?;
        }
        Ok(())
    }
}
