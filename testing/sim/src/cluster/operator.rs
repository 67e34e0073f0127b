//! The operator's pending requests.

use std::collections::{BTreeMap, BTreeSet};

use super::conditions::Change;
use super::lost_data::QUIET_NANOS;
use super::transfers::Transfer;

#[derive(Default)]
pub(super) struct Operator {
    pub(super) changes: Vec<Change>,
    /// The new replicas that are adding themselves, and when the operator restarts each one.
    pub(super) joins: BTreeMap<u64, u64>,
    pub(super) transfers: Vec<Transfer>,
    /// The membership versions for which a conditional change has succeeded.
    pub(super) changed: BTreeSet<u64>,
    pub(super) last_change: u64,
}

impl Operator {
    /// Returns whether no membership change is in progress, and no timed-out change can still take
    /// effect.
    pub(super) fn is_quiet(&self, now: u64) -> bool {
        self.changes.is_empty() && self.joins.is_empty() && self.last_change + QUIET_NANOS <= now
    }
}
