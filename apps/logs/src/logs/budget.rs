//! Limits the memory used by stream labels, so that one tenant's streams never cause another
//! tenant's lines to be evicted.
//!
//! A chunk can contain lines from all tenants. Chunks are therefore evicted to free label memory
//! only while there is a single tenant. With multiple tenants, a new stream is rejected instead if
//! its labels would exceed the limit.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::line::{Labels, TENANT_LABEL};

/// The memory limit for the labels of one tenant's streams.
pub const TENANT_BYTES_MAX: u64 = 128 << 20;
/// The memory limit for the labels of all tenants combined. A per-tenant limit alone is not enough,
/// because clients can use arbitrary tenant IDs.
const TOTAL_BYTES_MAX: u64 = 2 * TENANT_BYTES_MAX;

/// New streams were rejected because their labels exceed the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "maximum active stream limit exceeded: stream labels may use {} MiB per tenant and {} MiB in \
     total, so lines of new streams were rejected; reduce the number of labels or label values",
    TENANT_BYTES_MAX >> 20,
    TOTAL_BYTES_MAX >> 20
)]
pub struct StreamLimit;

/// The memory that the labels of the stored streams use.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LabelBudget {
    /// Contains no zero values.
    by_tenant: OrdMap<String, u64>,
    total: u64,
}

impl LabelBudget {
    /// Returns the usage of all tenants in bytes.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns whether a new stream may be added.
    pub fn has_room_for(&self, labels: &Labels) -> bool {
        let used = self.by_tenant.get(tenant(labels)).copied().unwrap_or(0);
        let is_only_tenant = used == self.total;
        let bytes = labels.bytes() as u64;
        let fits = used + bytes <= TENANT_BYTES_MAX && self.total + bytes <= TOTAL_BYTES_MAX;
        is_only_tenant || fits
    }

    /// Returns whether the oldest lines must be removed to free their labels.
    pub fn must_evict(&self) -> bool {
        self.by_tenant.len() == 1 && self.total > TENANT_BYTES_MAX
    }

    /// Accounts for a new stream.
    pub fn add(&mut self, labels: &Labels) {
        let bytes = labels.bytes() as u64;
        if bytes > 0 {
            *self.by_tenant.entry(tenant(labels).to_owned()).or_default() += bytes;
            self.total += bytes;
        }
    }

    /// Accounts for a removed stream.
    pub fn remove(&mut self, labels: &Labels) {
        let tenant = tenant(labels);
        let bytes = labels.bytes() as u64;
        self.total -= bytes;
        if let Some(used) = self.by_tenant.get_mut(tenant) {
            *used -= bytes;
            if *used == 0 {
                self.by_tenant.remove(tenant);
            }
        }
    }
}

fn tenant(labels: &Labels) -> &str {
    labels.get(TENANT_LABEL).unwrap_or_default()
}
