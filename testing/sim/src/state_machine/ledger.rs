//! A record of all applied commands. All replicas must agree on each command, its response and the
//! resulting state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use littleraft::raw::{Bytes, LogId};
use parking_lot::{Mutex, MutexGuard};

use crate::report::Violation;

/// The maximum number of characters of a command shown in a violation.
const MAX_SHOWN_CHARS: usize = 60;

/// The log index of a command.
pub(crate) type LogIndex = u64;

/// One incarnation of a replica, from startup until it stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Incarnation {
    pub(crate) id: u64,
    pub(crate) number: u64,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {} (incarnation {})", self.id, self.number)
    }
}

/// An applied command and its result.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) term: u64,
    pub(crate) tag: u64,
    pub(crate) command: Bytes,
    pub(crate) response: String,
    pub(crate) digest: Option<u64>,
    pub(crate) by: Incarnation,
}

/// All commands of one run.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The simulated time, in nanoseconds.
    pub(crate) now: u64,
    /// For each log index, the time at which its command was first applied by any replica, and the
    /// result.
    applied: BTreeMap<LogIndex, (u64, Applied)>,
    indexes: BTreeMap<u64, LogIndex>,
    /// The digest after each timer, by the timer's index and the digest before it.
    timers: BTreeMap<(LogIndex, Option<u64>), Option<u64>>,
    /// When a timer last fired on any replica.
    pub(crate) timer_fired_at: u64,
    /// The entries that a replica had stored but not committed when it crashed.
    pub(crate) lost_responses: BTreeSet<LogIndex>,
    /// Whether a response was large or failed to encode, in which case sessions may discard it.
    pub(crate) has_uncacheable_response: bool,
    /// Whether a fault has made a state diverge.
    pub(crate) has_divergence: bool,
    /// The current rate of transient errors, per thousand applied commands.
    pub(crate) apply_errors: u64,
    /// The coverage points that state machines have reached.
    pub(crate) reached: Vec<&'static str>,
    pub(crate) violation: Option<Violation>,
    /// Whether violations are ignored, because a scenario has deliberately destroyed durable data.
    pub(crate) is_closed: bool,
}

/// A ledger shared by all replicas.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedLedger(Arc<Mutex<Ledger>>);

impl SharedLedger {
    /// Locks the ledger.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock()
    }
}

impl Ledger {
    /// Records that a replica has applied a command.
    pub(crate) fn record(&mut self, index: LogIndex, new: Applied) {
        if let Some((at, known)) = self.applied.get(&index) {
            if let Some(description) = known.contradicts(&new) {
                let first = seconds(*at);
                let second = seconds(self.now);
                let known = known.by;
                let new = new.by;
                let text = format!(
                    "{description}, at index {index}: {known} applied it at {first}, and {new} at \
                     {second}"
                );
                self.violate("state machine safety", text);
            }
            return;
        }
        if let Some(before) = self.indexes.insert(new.tag, index) {
            let command = readable(&new.command);
            let by = new.by;
            let text = format!("{by} applied {command} at {before}, and again at {index}");
            self.violate("exactly once", text);
        }
        self.applied.insert(index, (self.now, new));
    }

    /// Records the digests of a state before and after its timer fired.
    pub(crate) fn record_timer(
        &mut self,
        index: LogIndex,
        before: Option<u64>,
        after: Option<u64>,
    ) {
        self.timers.entry((index, before)).or_insert(after);
        self.timer_fired_at = self.now;
        self.reached.push("timer fired");
    }

    /// Returns the highest index at which a timer has fired.
    pub(crate) fn last_timer(&self) -> Option<LogIndex> {
        self.timers.keys().next_back().map(|(index, _)| *index)
    }

    /// Returns whether a command was applied, and a replica may lack its response.
    pub(crate) fn may_lack_response(&self, tag: u64) -> bool {
        let index = self.indexes.get(&tag);
        index.is_some_and(|index| {
            self.has_uncacheable_response || self.lost_responses.contains(index)
        })
    }

    /// Checks the digest of a state that was restored from a snapshot. `next` is the index of the
    /// command that the replica is about to apply.
    pub(crate) fn compare(&mut self, by: Incarnation, next: LogIndex, digest: Option<u64>) {
        let before = self.applied.range(..next).next_back();
        let Some((last, (_, known))) = before else {
            return;
        };
        let mut expected = known.digest;
        for index in *last..next {
            expected = *self.timers.get(&(index, expected)).unwrap_or(&expected);
        }
        let differs = matches!((expected, digest), (Some(known), Some(own)) if known != own);
        if differs {
            let text = format!(
                "{by} was restored from a snapshot, but its state differs from that of {} after \
                 {} at {last}: the snapshot or the restore code omits some state",
                known.by,
                readable(&known.command)
            );
            self.violate("snapshot completeness", text);
        }
    }

    /// Returns the index of the last command.
    pub(crate) fn last(&self) -> u64 {
        let last = self.applied.last_key_value();
        last.map_or(0, |(index, _)| *index)
    }

    /// Returns the index and tag of each command, in log order.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (u64, u64)> {
        let applied = self.applied.iter();
        applied.map(|(index, (_, applied))| (*index, applied.tag))
    }

    /// Returns the log position and response of a command, if it was applied.
    pub(crate) fn find(&self, tag: u64) -> Option<(LogId, &str)> {
        let index = self.indexes.get(&tag)?;
        let (_, Applied { term, response, .. }) = self.applied.get(index)?;
        Some((LogId::new(*index, *term), response))
    }

    /// Returns a command in readable form, if it was applied.
    pub(crate) fn show(&self, tag: u64) -> String {
        let index = self.indexes.get(&tag);
        let known = index.and_then(|index| Some((index, self.applied.get(index)?)));
        known.map_or("a command".into(), |(index, (_, applied))| {
            format!("the command {} at {index}", readable(&applied.command))
        })
    }

    /// Records a violation. Only the first one in a run is kept.
    pub(crate) fn violate(&mut self, invariant: &'static str, description: String) {
        if !self.is_closed {
            self.violation.get_or_insert(Violation { invariant, description });
        }
    }
}

impl Applied {
    fn contradicts(&self, new: &Self) -> Option<String> {
        let ours = readable(&self.command);
        let theirs = readable(&new.command);
        let cause = "the state machine is not deterministic, or its snapshot is incomplete";
        if self.tag != new.tag {
            return Some(format!("two replicas applied {ours} and {theirs}"));
        }
        if self.response != new.response {
            let first = &self.response;
            let second = &new.response;
            return Some(format!(
                "two replicas responded to {ours} with {first} and {second} ({cause})"
            ));
        }
        let differ = self.digest.and(new.digest).is_some() && self.digest != new.digest;
        differ.then(|| format!("two replicas diverged after {ours} ({cause})"))
    }
}

/// Formats a simulated time in seconds.
fn seconds(nanos: u64) -> String {
    format!("{:.3} s", nanos as f64 / 1e9)
}

/// Formats a command, truncating it if it is long.
fn readable(command: &[u8]) -> String {
    let text = match std::str::from_utf8(command) {
        Ok(text) => text.escape_debug().to_string(),
        Err(_) => command.escape_ascii().to_string(),
    };
    match text.char_indices().nth(MAX_SHOWN_CHARS) {
        Some((end, _)) => format!("\"{}...\"", &text[..end]),
        None => format!("\"{text}\""),
    }
}
