//! The event log of a run. The same seed always produces an identical log.

use std::fmt::{self, Write as _};

use littleraft_core::Message;
use littleraft_testing::internal::random::{hash, mix};

use crate::clock::MILLI;

const HIGHLIGHTS_SHOWN: usize = 60;

/// Hashes each event, and optionally prints it.
pub(crate) struct Journal {
    hash: u64,
    /// A scratch buffer.
    line: String,
    lines: u64,
    /// The important events, each with its time.
    highlights: Vec<String>,
    is_printing: bool,
}

impl Journal {
    pub(crate) fn new(is_printing: bool) -> Self {
        Self { hash: 0, line: String::new(), lines: 0, highlights: Vec::new(), is_printing }
    }

    /// Logs an event at time `at`, in simulated nanoseconds.
    pub(crate) fn log(&mut self, at: u64, text: fmt::Arguments<'_>) {
        self.lines += 1;
        self.line.clear();
        write!(self.line, "{text}").expect("writing to a string should not fail");
        self.hash = hash(self.hash ^ at, self.line.as_bytes());
        if self.is_printing {
            println!("{:>12.6} {text}", at as f64 / 1e9);
        }
    }

    /// Logs an event that is important enough to appear in the report of a violation.
    pub(crate) fn highlight(&mut self, at: u64, text: &str) {
        self.log(at, format_args!("{text}"));
        self.highlights.push(format!("{:>6} ms  {text}", at / MILLI));
    }

    pub(crate) fn recent_highlights(&self) -> &[String] {
        &self.highlights[self.highlights.len().saturating_sub(HIGHLIGHTS_SHOWN)..]
    }

    /// Logs a frequent event. For speed, `numbers` is hashed instead of the text.
    pub(crate) fn log_frequent(&mut self, at: u64, numbers: [u64; 3], text: fmt::Arguments<'_>) {
        self.lines += 1;
        self.hash =
            numbers.into_iter().fold(mix(self.hash ^ at), |hash, number| mix(hash ^ number));
        self.print_detail(at, text);
    }

    /// Logs the delivery of a message.
    pub(crate) fn log_message(&mut self, at: u64, message: &Message, bytes: &[u8]) {
        let from = message.from.replica;
        let to = message.to.replica;
        let term = message.term;
        let digest = hash(0, bytes);
        let text = format_args!("{to} receives from {from} in term {term}: {digest:x}");
        self.log_frequent(at, [to.0, from.0, digest], text);
        self.print_detail(at, format_args!("{:?}", message.body));
    }

    /// Prints details that are not part of the log.
    pub(crate) fn print_detail(&self, at: u64, text: fmt::Arguments<'_>) {
        if self.is_printing {
            println!("{:>12.6}     {text}", at as f64 / 1e9);
        }
    }

    pub(crate) fn is_printing(&self) -> bool {
        self.is_printing
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn lines(&self) -> u64 {
        self.lines
    }
}
