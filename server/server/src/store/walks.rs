//! Walks through many keys. A walk holds the store's lock, and a write waits for all walks under way. So long walks go one by one, and
//! leave half of the time to writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use little_raft_api::etcdserverpb::range_request::SortTarget;
use little_raft_api::etcdserverpb::request_op::Request;
use little_raft_api::etcdserverpb::{RangeRequest, TxnRequest};

use super::check::keys_of_kept_values;
use super::index::KeyRange;
use super::point::NEVER_COMPACTED;
use super::{Reader, Shared};
use crate::command::command::Kind;

/// A read that walks through this number of keys is long.
pub const LONG_READ_KEYS: u64 = 1000;
/// A command that walks through this number of keys is long. It takes about as long as a flush.
const LONG_COMMAND_KEYS: u64 = 10_000;
/// The keys that each range counts for beyond its own. They stand for the search for its first key.
const SEARCH_KEYS: u64 = 4;

/// The turns of long walks.
#[derive(Default)]
pub struct LongWalks {
    /// The holder of the lock walks. It begins no earlier than this time.
    pub(super) not_before: Mutex<Option<Instant>>,
    write_has_waited: AtomicBool,
}

impl LongWalks {
    /// Notes that a write waits for the store's lock.
    pub fn write_waits(&self) {
        self.write_has_waited.store(true, Ordering::Relaxed);
    }

    fn turn(&self) -> Turn<'_> {
        let not_before = self.not_before.lock();
        let mut not_before = not_before.unwrap_or_else(PoisonError::into_inner);
        if let Some(time) = not_before.take() {
            std::thread::sleep(time.saturating_duration_since(Instant::now()));
        }
        self.write_has_waited.store(false, Ordering::Relaxed);
        Turn {
            write_has_waited: &self.write_has_waited,
            not_before,
            begun: Instant::now(),
        }
    }
}

/// The turn of one long walk. If a write has waited for the walk, the next walk waits for as long as this one took.
pub struct Turn<'a> {
    write_has_waited: &'a AtomicBool,
    not_before: MutexGuard<'a, Option<Instant>>,
    begun: Instant,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.write_has_waited.load(Ordering::Relaxed) {
            *self.not_before = Some(Instant::now() + self.begun.elapsed());
        }
    }
}

impl Shared {
    /// Waits for a turn if a walk through these ranges is long.
    pub(super) fn turn(&self, ranges: &[KeyRange<'_>]) -> Option<Turn<'_>> {
        let is_long = self.walks_through(ranges, LONG_READ_KEYS);
        is_long.then(|| self.long_walks.turn())
    }

    /// Waits for a turn if a walk through all leases is long.
    pub(super) fn turn_for_leases(&self) -> Option<Turn<'_>> {
        self.has_many_leases().then(|| self.long_walks.turn())
    }

    fn has_many_leases(&self) -> bool {
        self.read().leases.all().size() as u64 >= LONG_READ_KEYS
    }

    /// Returns whether these ranges have at least `keys` keys together. It visits no more than these.
    fn walks_through(&self, ranges: &[KeyRange<'_>], keys: u64) -> bool {
        let mut left = keys;
        for range in ranges {
            let own = match range.end.is_empty() {
                true => 1,
                false => self.read().index.count(*range, NEVER_COMPACTED, left),
            };
            left = left.saturating_sub(own + SEARCH_KEYS);
            if left == 0 {
                return true;
            }
        }
        false
    }
}

impl Reader {
    /// Returns whether a range takes long to read, although its answer may be small.
    pub fn is_long_range(&self, request: &RangeRequest) -> bool {
        let ranges = [KeyRange::new(&request.key, &request.range_end)];
        sorts_values(request) || self.shared.walks_through(&ranges, LONG_READ_KEYS)
    }

    /// Does the same for the ranges of a transaction.
    pub fn is_long_txn(&self, request: &TxnRequest) -> bool {
        let mut ops = request.success.iter().chain(&request.failure);
        ops.any(|op| matches!(&op.request, Some(Request::RequestRange(it)) if sorts_values(it)))
            || self.shared.walks_through(&ranges(request), LONG_READ_KEYS)
    }

    /// Returns whether the list of all leases takes long to read.
    pub fn has_many_leases(&self) -> bool {
        self.shared.has_many_leases()
    }

    /// Returns whether a command may take long to apply. A small command that keeps values may have to copy megabytes.
    pub fn is_long_command(&self, command: &Kind) -> bool {
        if !keys_of_kept_values(command).is_empty() {
            return true;
        }
        let ranges = match command {
            Kind::Txn(request) => ranges(request),
            Kind::DeleteRange(request) => vec![KeyRange::new(&request.key, &request.range_end)],
            _ => return false,
        };
        self.shared.walks_through(&ranges, LONG_COMMAND_KEYS)
    }
}

fn sorts_values(request: &RangeRequest) -> bool {
    request.sort_target == SortTarget::Value as i32
}

/// Returns the ranges and single keys that a transaction may visit, in both of its branches.
pub fn ranges(request: &TxnRequest) -> Vec<KeyRange<'_>> {
    let compares = request.compare.iter();
    let mut all: Vec<_> = compares
        .map(|compare| KeyRange::new(&compare.key, &compare.range_end))
        .collect();
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(it)) => all.push(KeyRange::new(&it.key, &it.range_end)),
            Some(Request::RequestDeleteRange(it)) => {
                all.push(KeyRange::new(&it.key, &it.range_end));
            }
            Some(Request::RequestPut(it)) => all.push(KeyRange::new(&it.key, &[])),
            Some(Request::RequestTxn(nested)) => all.extend(ranges(nested)),
            None => {}
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_walk_that_held_up_a_write_is_followed_by_a_pause_of_its_length() {
        let (walks, long) = (LongWalks::default(), Duration::from_millis(20));
        drop(walks.turn());
        assert_eq!(*walks.not_before.lock().unwrap(), None);
        let mut turn = walks.turn();
        turn.begun -= long;
        walks.write_waits();
        let ended = Instant::now();
        drop(turn);
        assert!(walks.turn().begun >= ended + long);
    }
}
