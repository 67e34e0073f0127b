//! Storage quota enforcement.

use std::sync::atomic::Ordering;

use littleraft_api::etcdserverpb::PutRequest;
use tonic::Status;

use super::Api;
use crate::status::rejected;
use crate::store::{self, Rejection};

impl Api {
    /// Rejects a request that could grow the store beyond its quota.
    pub(super) fn check_quota(&self, cost_bytes: u64) -> Result<(), Status> {
        if cost_bytes == 0 {
            return Ok(());
        }
        let exceeded = self.exceeds(cost_bytes);
        let rejected_bytes = if exceeded { cost_bytes } else { 0 };
        let rejected_before = self.rejected_bytes.swap(rejected_bytes, Ordering::Relaxed);
        if exceeded && rejected_before == 0 {
            tracing::warn!(
                bytes = self.reader.quota_bytes(),
                quota_bytes = self.quota_bytes,
                "storage quota exceeded; delete keys and compact, or raise --quota-backend-bytes"
            );
        }
        if exceeded { Err(rejected(Rejection::NoSpace)) } else { Ok(()) }
    }

    /// Rejects a request if there is no space for even the smallest write.
    pub(super) fn check_space(&self) -> Result<(), Status> {
        self.check_quota(store::put_cost(&PutRequest::default()))
    }

    fn exceeds(&self, cost_bytes: u64) -> bool {
        self.reader.quota_bytes() + cost_bytes > self.quota_bytes || self.reader.is_full()
    }

    /// Returns whether the store lacks space for the smallest possible put or for the most recently
    /// rejected write.
    pub(super) fn is_out_of_space(&self) -> bool {
        let rejected_bytes = self.rejected_bytes.load(Ordering::Relaxed);
        let smallest = store::put_cost(&PutRequest::default());
        self.exceeds(rejected_bytes.max(smallest))
    }

    /// Returns whether the NOSPACE alarm is active, which is the case if the last put was rejected
    /// for lack of space or the next put would be rejected.
    pub(super) fn has_alarm(&self) -> bool {
        self.rejected_bytes.load(Ordering::Relaxed) > 0 || self.is_out_of_space()
    }
}
