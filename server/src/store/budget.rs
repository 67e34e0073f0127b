//! Limits on the cost of a request. Every member applies each command, and all later commands wait
//! until it has been applied. Without limits, a small command with a huge response could crash
//! every member, and crash them again whenever the log is replayed after a restart.

use std::cell::Cell;

use super::error::Rejection;
use super::index::{Index, KeyRange, Version};
use crate::command::Limits;
use crate::command::command::Kind;

/// The limits for a transaction, or for a deletion that returns the deleted keys. Documented in
/// `server/docs/etcd-compatibility.md`.
pub const LIMITS: Limits = Limits { keys: 10_000_000, bytes: 64 << 20 };
/// A fixed number of keys charged per range, to cover the cost of scanning tombstones that have
/// been compacted but not yet removed. These tombstones cannot be charged individually, because
/// other members may already have removed them and would then compute a different cost.
const RANGE_KEYS: u64 = 50_000;
/// A fixed number of bytes charged per key, to cover the memory and CPU overhead of even a tiny
/// key.
const KEY_BYTES: u64 = 256;

/// Returns the limits to attach to a proposed command. Puts and deletions that return no keys are
/// not limited, because a put reads only one key and such a deletion visits each key only once.
pub fn limits(kind: &Kind) -> Option<Limits> {
    let is_limited = match kind {
        Kind::Txn(_) => true,
        Kind::DeleteRange(request) => request.prev_kv,
        _ => false,
    };
    is_limited.then_some(LIMITS)
}

/// The number of keys that a request may still visit, and the number of bytes that it may still
/// read.
///
/// Invariant: the cost of a command depends only on the log. A command is therefore never charged
/// for state that differs between members, such as compacted versions that only some members have
/// removed.
pub struct Budget {
    /// The number of keys left; `None` without a limit.
    keys: Option<Cell<u64>>,
    bytes: Option<Cell<u64>>,
}

impl Budget {
    /// Creates a budget from `limits`. `None` means unlimited.
    pub fn new(limits: Option<Limits>) -> Self {
        Self {
            keys: limits.map(|limit| Cell::new(limit.keys)),
            bytes: limits.map(|limit| Cell::new(limit.bytes)),
        }
    }

    /// Charges for scanning a range or visiting a single key. Keys that were deleted at or before
    /// the revision `compacted` are not charged.
    ///
    /// # Errors
    ///
    /// Returns an error if the key limit is exceeded.
    pub fn charge_scan(
        &self,
        index: &Index,
        range: KeyRange<'_>,
        compacted: i64,
    ) -> Result<(), Rejection> {
        let Some(remaining) = &self.keys else {
            return Ok(());
        };
        // Stop counting as soon as the limit is exceeded.
        let keys = index.count(range, compacted, remaining.get().saturating_add(1));
        let overhead = if range.end.is_empty() { 0 } else { RANGE_KEYS };
        spend(&self.keys, keys + overhead)
    }

    /// Charges for keys that are held in memory until they are sorted and read.
    ///
    /// # Errors
    ///
    /// Returns an error if the byte limit is exceeded.
    pub fn charge_keys(&self, keys: usize) -> Result<(), Rejection> {
        spend(&self.bytes, KEY_BYTES * keys as u64)
    }

    /// Charges for reading the record of a selected version.
    ///
    /// # Errors
    ///
    /// Returns an error if the byte limit is exceeded.
    pub fn charge_read(&self, version: &Version) -> Result<(), Rejection> {
        spend(&self.bytes, version.bytes.into())
    }
}

fn spend(remaining: &Option<Cell<u64>>, cost: u64) -> Result<(), Rejection> {
    if let Some(remaining) = remaining {
        let balance = remaining.get().checked_sub(cost);
        remaining.set(balance.ok_or(Rejection::ReadsTooMuch)?);
    }
    Ok(())
}
