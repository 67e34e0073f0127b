//! Ends a test that hangs.

use std::io::{self, Write};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{process, thread};

const LIMIT: Duration = Duration::from_secs(300);

/// Exits the process unless it is dropped within five minutes. This detects a test that blocks
/// without a timeout, for example in a `stop` that never returns.
#[must_use = "a watchdog ends when it is dropped"]
pub struct Watchdog {
    _alive: Sender<()>,
}

impl Watchdog {
    /// Starts a watchdog for the current test.
    pub fn start() -> Self {
        let (alive, dropped) = channel();
        let test = thread::current().name().unwrap_or("a test").to_owned();
        thread::spawn(move || {
            if dropped.recv_timeout(LIMIT) == Err(RecvTimeoutError::Timeout) {
                // The test harness would capture the output of `eprintln!`.
                let _ = writeln!(io::stderr(), "{test} is still running after {LIMIT:?}");
                process::exit(101);
            }
        });
        Self { _alive: alive }
    }
}
