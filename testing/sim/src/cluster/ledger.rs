//! The commands that replicas have applied. All replicas must agree on each command, its response and the state after
//! it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use little_raft::raw::{Bytes, Position};

use super::upgrade::Observed;
use crate::report::Violation;

/// The most characters of a command that a violation shows.
const SHOWN_MAX: usize = 60;

/// The index of the entry of a command.
pub(super) type Place = u64;

/// A replica from one of its starts to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Life {
    pub(super) id: u64,
    /// The number of the start.
    pub(super) start: u64,
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {} (start {})", self.id, self.start)
    }
}

/// A command that a replica applies, and the outcome.
#[derive(Debug)]
pub(super) struct Applied {
    pub(super) term: u64,
    pub(super) version: u32,
    pub(super) tag: u64,
    pub(super) command: Bytes,
    pub(super) response: String,
    pub(super) digest: Option<u64>,
    pub(super) by: Life,
}

/// All commands of one run.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The simulated time, in nanoseconds.
    pub(super) now: u64,
    /// Each command as it was applied first, and when.
    applied: BTreeMap<Place, (u64, Applied)>,
    places: BTreeMap<u64, Place>,
    pub(super) upgrade: Observed,
    pub(super) violation: Option<Violation>,
    /// Whether violations count no more, because replicas were made to lose what they had promised to keep.
    pub(super) is_closed: bool,
}

/// The ledger that all replicas write to.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedLedger(Arc<Mutex<Ledger>>);

impl SharedLedger {
    /// Locks the ledger.
    pub(super) fn open(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ledger {
    /// Notes that a replica has applied a command.
    pub(super) fn record(&mut self, place: Place, new: Applied) {
        if let Some((at, known)) = self.applied.get(&place) {
            if let Some(what) = known.contradicts(&new) {
                let (first, second) = (seconds(*at), seconds(self.now));
                let (known, new) = (known.by, new.by);
                let text = format!(
                    "{what}, at {}: {known} applied it after {first}, and {new} after {second}",
                    place
                );
                self.violate("state machine safety", text);
            }
            return;
        }
        if let Some(before) = self.places.insert(new.tag, place) {
            let (command, by) = (readable(&new.command), new.by);
            let (before, again) = (before, place);
            let text = format!("{by} applied {command} at {before}, and again at {again}");
            self.violate("applied once", text);
        }
        self.applied.insert(place, (self.now, new));
    }

    /// Compares the state that a replica has restored from a snapshot. It is about to apply the command at `next`.
    pub(super) fn compare(&mut self, by: Life, next: Place, digest: Option<u64>) {
        let before = self.applied.range(..next).next_back();
        let Some((place, (_, known))) = before else {
            return;
        };
        let differs = matches!((known.digest, digest), (Some(known), Some(own)) if known != own);
        if differs {
            let text = format!(
                "{by} was restored from a snapshot, and its state is not what {} had after {} at {}: the snapshot forgets \
                 something, or restoring does",
                known.by,
                readable(&known.command),
                place
            );
            self.violate("snapshots are whole", text);
        }
    }

    /// Returns the last index with a command.
    pub(super) fn last(&self) -> u64 {
        let last = self.applied.last_key_value();
        last.map_or(0, |(index, _)| *index)
    }

    /// Returns the indices and numbers of all commands in their order.
    pub(super) fn commands(&self) -> impl Iterator<Item = (u64, u64)> {
        let applied = self.applied.iter();
        applied.map(|(index, (_, applied))| (*index, applied.tag))
    }

    /// Returns where a command was applied, and its response.
    pub(super) fn find(&self, tag: u64) -> Option<(Position, &str)> {
        let place = self.places.get(&tag)?;
        let (_, Applied { term, response, .. }) = self.applied.get(place)?;
        Some((Position::new(*place, *term), response))
    }

    /// Returns a command in readable form, if it was applied.
    pub(super) fn show(&self, tag: u64) -> String {
        let place = self.places.get(&tag);
        let known = place.and_then(|place| Some((place, self.applied.get(place)?)));
        known.map_or("a command".into(), |(place, (_, applied))| {
            format!("the command {} at {}", readable(&applied.command), place)
        })
    }

    /// Notes a violation. Only the first one of a run counts.
    pub(super) fn violate(&mut self, invariant: &'static str, what: String) {
        if !self.is_closed {
            self.violation.get_or_insert(Violation { invariant, what });
        }
    }
}

impl Applied {
    fn contradicts(&self, new: &Self) -> Option<String> {
        let (ours, theirs) = (readable(&self.command), readable(&new.command));
        let cause = "the state machine is not deterministic, or a snapshot forgets something";
        if self.tag != new.tag {
            return Some(format!("two replicas applied {ours} and {theirs}"));
        }
        if self.version != new.version {
            let (first, second) = (self.version, new.version);
            return Some(format!(
                "two replicas applied {ours} at the versions {first} and {second}"
            ));
        }
        if self.response != new.response {
            let (first, second) = (&self.response, &new.response);
            return Some(format!(
                "two replicas answered {ours} with {first} and {second} ({cause})"
            ));
        }
        let differ = self.digest.and(new.digest).is_some() && self.digest != new.digest;
        differ.then(|| format!("after {ours} the states of two replicas differ ({cause})"))
    }
}

/// Returns a simulated time as text.
fn seconds(nanos: u64) -> String {
    format!("{:.3} s", nanos as f64 / 1e9)
}

/// Returns the command as text. The end of a long one is left out.
fn readable(command: &[u8]) -> String {
    let text = match std::str::from_utf8(command) {
        Ok(text) => text.escape_debug().to_string(),
        Err(_) => command.escape_ascii().to_string(),
    };
    match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("\"{}...\"", &text[..end]),
        None => format!("\"{text}\""),
    }
}
