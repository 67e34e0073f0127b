//! Estimates response and write sizes from the index, before anything is read or proposed.

use bytes::Bytes;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};

use super::Reader;
use super::budget::{Budget, LIMITS};
use super::check::{ignore_value_keys, put_cost, txn_cost};
use super::checkpoint::NEVER_COMPACTED;
use super::error::Rejection;
use super::index::KeyRange;
use super::range::{keys_to_select, limit, matches_filters};
use super::record::HEADER_BYTES;
use crate::command::command::Kind;

/// The encoded size of one lease in a list, including protobuf tags.
const LISTED_LEASE_BYTES: u64 = 12;

impl Reader {
    /// Estimates the size of the response to a range request.
    pub fn estimate_size(&self, request: &RangeRequest) -> u64 {
        let range = KeyRange { key: &request.key, end: &request.range_end };
        let _permit = self.shared.scan_permit(&[range]);
        let state = self.shared.read();
        let revision = match request.revision {
            ..=0 => state.committed.revision,
            requested => requested,
        };
        let keys = state.index.range(range, revision);
        let selected = keys.filter(|(_, version)| matches_filters(request, version));
        let mut sum = 0;
        let mut largest = 0;
        for (key, version) in selected.take(keys_to_select(request)) {
            let bytes = if request.keys_only {
                (HEADER_BYTES + key.len()) as u64
            } else {
                version.bytes.into()
            };
            sum += bytes;
            largest = bytes.max(largest);
        }
        // Unless the response is in key order, the limit may select the largest entries, so assume
        // that every returned entry has the largest size.
        sum.min(largest.saturating_mul(limit(request) as u64))
    }

    /// Estimates the size of the list of all leases.
    pub fn estimate_lease_list_bytes(&self) -> u64 {
        self.shared.read().leases.all().len() as u64 * LISTED_LEASE_BYTES
    }

    /// Estimates the response size of a transaction, or of a put or deletion that returns previous
    /// values. Other responses are small.
    pub fn estimate_command_bytes(&self, command: &Kind) -> u64 {
        match command {
            Kind::Put(request) => self.estimate_size(&range(&request.key, &Bytes::new())),
            Kind::DeleteRange(request) => {
                self.estimate_size(&range(&request.key, &request.range_end))
            }
            Kind::Txn(request) => self.estimate_txn_bytes(request),
            _ => 0,
        }
    }

    /// Estimates the response size of a transaction's larger branch. The estimate visits no more
    /// keys than the transaction is allowed to visit. If the branches contain more keys than that,
    /// returns the maximum response size.
    pub fn estimate_txn_bytes(&self, request: &TxnRequest) -> u64 {
        let bytes = self.estimate_branches(request, &Budget::new(Some(LIMITS)));
        bytes.unwrap_or(LIMITS.bytes).min(LIMITS.bytes)
    }

    /// Returns the maximum number of bytes that a command would add to the store. A put with
    /// `ignore_value` stores the existing value again.
    pub fn cost(&self, command: &Kind) -> u64 {
        let sent = match command {
            Kind::Put(request) => put_cost(request),
            Kind::Txn(request) => txn_cost(request),
            _ => 0,
        };
        let retained = ignore_value_keys(command).into_iter().filter_map(|key| {
            let state = self.shared.read();
            Some(u64::from(state.index.at(key, state.revision)?.bytes))
        });
        sent + retained.sum::<u64>()
    }

    fn estimate_branches(&self, request: &TxnRequest, budget: &Budget) -> Result<u64, Rejection> {
        let estimate_size = |op: &RequestOp| match &op.request {
            Some(Request::RequestRange(read)) => self.estimate_with_budget(read, budget),
            Some(Request::RequestDeleteRange(delete)) if delete.prev_kv => {
                self.estimate_with_budget(&range(&delete.key, &delete.range_end), budget)
            }
            Some(Request::RequestPut(put)) if put.prev_kv => {
                self.estimate_with_budget(&range(&put.key, &Bytes::new()), budget)
            }
            Some(Request::RequestTxn(nested)) => self.estimate_branches(nested, budget),
            _ => Ok(0),
        };
        let branch =
            |ops: &[RequestOp]| ops.iter().map(estimate_size).sum::<Result<u64, Rejection>>();
        Ok(branch(&request.success)?.max(branch(&request.failure)?))
    }

    fn estimate_with_budget(
        &self,
        request: &RangeRequest,
        budget: &Budget,
    ) -> Result<u64, Rejection> {
        let range = KeyRange::new(&request.key, &request.range_end);
        let permit = self.shared.scan_permit(&[range]);
        budget.charge_scan(&self.shared.read().index, range, NEVER_COMPACTED)?;
        drop(permit);
        Ok(self.estimate_size(request))
    }
}

fn range(key: &Bytes, range_end: &Bytes) -> RangeRequest {
    RangeRequest { key: key.clone(), range_end: range_end.clone(), ..RangeRequest::default() }
}
