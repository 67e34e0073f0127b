//! Throttles long index scans. A scan holds the store's read lock and therefore blocks writes. Long
//! scans run one at a time, with a pause between scans, so that the lock is available to writes at
//! least half of the time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use littleraft_api::etcdserverpb::range_request::SortTarget;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{RangeRequest, TxnRequest};
use parking_lot::{FairMutex, FairMutexGuard};

use super::check::ignore_value_keys;
use super::checkpoint::NEVER_COMPACTED;
use super::index::KeyRange;
use super::{Reader, Shared};
use crate::command::command::Kind;

/// A read is considered long if it scans at least this many keys.
pub const LONG_READ_KEYS: u64 = 1000;
/// A command is considered long if it scans at least this many keys. Such a scan takes about as
/// long as an fsync.
const LONG_COMMAND_KEYS: u64 = 10_000;
/// A fixed number of keys charged per range, to cover the search for its first key.
const SEARCH_KEYS: u64 = 4;

/// Serializes long scans.
#[derive(Default)]
pub struct LongScans {
    /// Held by the running scan. The value is the earliest time at which the next scan may start.
    pub(super) not_before: FairMutex<Option<Instant>>,
    write_has_waited: AtomicBool,
}

impl LongScans {
    /// Records that a write is waiting for the store's lock.
    pub fn record_waiting_write(&self) {
        self.write_has_waited.store(true, Ordering::Relaxed);
    }

    fn scan_permit(&self) -> ScanPermit<'_> {
        let mut not_before = self.not_before.lock();
        if let Some(time) = not_before.take() {
            std::thread::sleep(time.saturating_duration_since(Instant::now()));
        }
        self.write_has_waited.store(false, Ordering::Relaxed);
        ScanPermit {
            write_has_waited: &self.write_has_waited,
            not_before,
            started_at: Instant::now(),
        }
    }
}

/// A permit for one long scan. If the scan blocked a write, the next scan is delayed by this scan's
/// duration.
pub struct ScanPermit<'a> {
    write_has_waited: &'a AtomicBool,
    not_before: FairMutexGuard<'a, Option<Instant>>,
    started_at: Instant,
}

impl Drop for ScanPermit<'_> {
    fn drop(&mut self) {
        if self.write_has_waited.load(Ordering::Relaxed) {
            *self.not_before = Some(Instant::now() + self.started_at.elapsed());
        }
    }
}

impl Shared {
    /// Waits for a scan permit if these ranges contain enough keys to require a long scan.
    pub(super) fn scan_permit(&self, ranges: &[KeyRange<'_>]) -> Option<ScanPermit<'_>> {
        let is_long = self.has_at_least_keys(ranges, LONG_READ_KEYS);
        is_long.then(|| self.long_scans.scan_permit())
    }

    /// Waits for a scan permit if there are enough leases to require a long scan.
    pub(super) fn lease_scan_permit(&self) -> Option<ScanPermit<'_>> {
        self.has_many_leases().then(|| self.long_scans.scan_permit())
    }

    fn has_many_leases(&self) -> bool {
        self.read().leases.all().len() as u64 >= LONG_READ_KEYS
    }

    /// Returns whether these ranges contain at least `keys` keys in total. At most `keys` keys are
    /// visited.
    fn has_at_least_keys(&self, ranges: &[KeyRange<'_>], keys: u64) -> bool {
        let mut remaining = keys;
        for range in ranges {
            let count = if range.end.is_empty() {
                1
            } else {
                self.read().index.count(*range, NEVER_COMPACTED, remaining)
            };
            remaining = remaining.saturating_sub(count + SEARCH_KEYS);
            if remaining == 0 {
                return true;
            }
        }
        false
    }
}

impl Reader {
    /// Returns whether a range is expensive to read, even if its response is small.
    pub fn is_long_range(&self, request: &RangeRequest) -> bool {
        let ranges = [KeyRange::new(&request.key, &request.range_end)];
        sorts_values(request) || self.shared.has_at_least_keys(&ranges, LONG_READ_KEYS)
    }

    /// Returns whether the ranges of a transaction are expensive to read.
    pub fn is_long_txn(&self, request: &TxnRequest) -> bool {
        let mut ops = request.success.iter().chain(&request.failure);
        let has_sort = ops.any(|op| match &op.request {
            Some(Request::RequestRange(range)) => sorts_values(range),
            _ => false,
        });
        has_sort || self.shared.has_at_least_keys(&ranges(request), LONG_READ_KEYS)
    }

    /// Returns whether listing all leases is expensive.
    pub fn has_many_leases(&self) -> bool {
        self.shared.has_many_leases()
    }

    /// Returns whether a command may be expensive to apply. Even a small command may have to copy
    /// megabytes of existing values if it sets `ignore_value`.
    pub fn is_long_command(&self, command: &Kind) -> bool {
        if !ignore_value_keys(command).is_empty() {
            return true;
        }
        let ranges = match command {
            Kind::Txn(request) => ranges(request),
            Kind::DeleteRange(request) => vec![KeyRange::new(&request.key, &request.range_end)],
            _ => return false,
        };
        self.shared.has_at_least_keys(&ranges, LONG_COMMAND_KEYS)
    }
}

fn sorts_values(request: &RangeRequest) -> bool {
    request.sort_target == SortTarget::Value as i32
}

/// Returns the ranges and keys that either branch of a transaction may visit.
pub fn ranges(request: &TxnRequest) -> Vec<KeyRange<'_>> {
    let compares = request.compare.iter();
    let mut all: Vec<_> =
        compares.map(|compare| KeyRange::new(&compare.key, &compare.range_end)).collect();
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(inner)) => {
                all.push(KeyRange::new(&inner.key, &inner.range_end))
            }
            Some(Request::RequestDeleteRange(inner)) => {
                all.push(KeyRange::new(&inner.key, &inner.range_end));
            }
            Some(Request::RequestPut(inner)) => all.push(KeyRange::new(&inner.key, &[])),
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
    fn scan_that_blocked_a_write_delays_the_next_scan() {
        let scans = LongScans::default();
        let long = Duration::from_millis(20);
        drop(scans.scan_permit());
        assert_eq!(*scans.not_before.lock(), None);
        let mut permit = scans.scan_permit();
        permit.started_at -= long;
        scans.record_waiting_write();
        let ended = Instant::now();
        drop(permit);
        assert!(scans.scan_permit().started_at >= ended + long);
    }
}
