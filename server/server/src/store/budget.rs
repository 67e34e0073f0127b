//! The bounds on what a request may cost. Each member pays for a command in the log, while all later ones wait: without
//! bounds, a small command with a huge answer would end every member, at each start anew.

use std::cell::Cell;

use super::error::Refusal;
use super::index::{Index, KeyRange, Version};
use crate::command::Limits;
use crate::command::command::Kind;

/// The limits of a transaction, and of a deletion that returns what it deletes. `docs/reference/etcd-compatibility.md` states them.
pub const LIMITS: Limits = Limits {
    keys: 10_000_000,
    bytes: 64 << 20,
};
/// The keys that each range counts for beyond its own. They stand for keys whose deletion is compacted: a walk meets
/// those that aren't removed yet, and they can't be counted, since other members have removed them.
const RANGE_KEYS: u64 = 50_000;
/// The bytes that each key counts for beyond its own. They stand for the memory and time that even a tiny one takes.
const KEY_BYTES: u64 = 256;

/// Returns the limits with which a command is proposed. A put reads one key, and a deletion that returns nothing visits
/// each key once, however many there are. So these have no limits.
pub fn limits(kind: &Kind) -> Option<Limits> {
    let is_limited = match kind {
        Kind::Txn(_) => true,
        Kind::DeleteRange(request) => request.prev_kv,
        _ => false,
    };
    is_limited.then_some(LIMITS)
}

/// The keys and bytes that a request may still visit and read.
///
/// Invariant: the costs of a command depend only on the log. What differs between members, such as versions that some
/// of them have removed after a compaction, costs nothing.
pub struct Budget {
    /// The number of keys left; `None` without a limit.
    keys: Option<Cell<u64>>,
    bytes: Option<Cell<u64>>,
}

impl Budget {
    /// Creates the budget of a request with these limits. `None` stands for no limits.
    pub fn new(limits: Option<Limits>) -> Self {
        Self {
            keys: limits.map(|limit| Cell::new(limit.keys)),
            bytes: limits.map(|limit| Cell::new(limit.bytes)),
        }
    }

    /// Pays for a walk through a range, or for a visit of a single key. Keys whose deletion is `compacted` cost nothing.
    ///
    /// # Errors
    /// If the request may not visit so many keys.
    pub fn walk(&self, index: &Index, range: KeyRange<'_>, compacted: i64) -> Result<(), Refusal> {
        let Some(left) = &self.keys else {
            return Ok(());
        };
        // Whoever has too little left needn't know by how much.
        let keys = index.count(range, compacted, left.get().saturating_add(1));
        let more = if range.end.is_empty() { 0 } else { RANGE_KEYS };
        spend(&self.keys, keys + more)
    }

    /// Pays for keys that are kept until they are sorted and read.
    ///
    /// # Errors
    /// If the request may not read so much.
    pub fn keep(&self, keys: usize) -> Result<(), Refusal> {
        spend(&self.bytes, KEY_BYTES * keys as u64)
    }

    /// Pays for reading the record of a version that is kept.
    ///
    /// # Errors
    /// If the request may not read so much.
    pub fn read(&self, version: &Version) -> Result<(), Refusal> {
        spend(&self.bytes, version.bytes.into())
    }
}

fn spend(left: &Option<Cell<u64>>, cost: u64) -> Result<(), Refusal> {
    if let Some(left) = left {
        let rest = left.get().checked_sub(cost);
        left.set(rest.ok_or(Refusal::ReadsTooMuch)?);
    }
    Ok(())
}
