//! Stateless request validation, performed before anything is read or proposed.

use std::collections::{BTreeMap, HashSet};

use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, range_request::SortOrder,
    range_request::SortTarget,
};

use super::error::Rejection;
use crate::command::command::Kind;

/// Validates a range request.
///
/// # Errors
///
/// Returns an error if the key is empty or a sort option is invalid.
pub fn range(request: &RangeRequest) -> Result<(), Rejection> {
    if request.key.is_empty() {
        return Err(Rejection::EmptyKey);
    }
    let sortable = SortOrder::try_from(request.sort_order).is_ok()
        && SortTarget::try_from(request.sort_target).is_ok();
    if sortable { Ok(()) } else { Err(Rejection::InvalidSortOption) }
}

/// Validates a streaming range request. Streaming does not support filters. The result must be in
/// key order, or in the default order of another sort target.
///
/// # Errors
///
/// Fails like [`range`], and also if the request has a filter or an unsupported order.
pub fn range_stream(request: &RangeRequest) -> Result<(), Rejection> {
    range(request)?;
    let is_by_key = request.sort_target == SortTarget::Key as i32;
    let in_key_order = match request.sort_order() {
        SortOrder::None => true,
        SortOrder::Ascend => is_by_key,
        SortOrder::Descend => false,
    };
    if !in_key_order {
        return Err(Rejection::StreamOrder);
    }
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if filters == [0; 4] { Ok(()) } else { Err(Rejection::StreamFilter) }
}

/// Validates a put.
///
/// # Errors
///
/// Returns an error if the key is empty, or if a value or lease is set together with the
/// corresponding ignore flag.
pub fn put(request: &PutRequest) -> Result<(), Rejection> {
    if request.key.is_empty() {
        return Err(Rejection::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Rejection::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Rejection::LeaseProvided);
    }
    Ok(())
}

/// Validates a deletion.
///
/// # Errors
///
/// Returns an error if the key is empty.
pub fn delete_range(request: &DeleteRangeRequest) -> Result<(), Rejection> {
    if request.key.is_empty() { Err(Rejection::EmptyKey) } else { Ok(()) }
}

/// Validates a transaction recursively. Each list in the transaction may have up to `ops_max`
/// operations, and a nested transaction may use only what remains of its parent's limit.
///
/// # Errors
///
/// Returns an error if the transaction is too large, contains an invalid operation, or could write
/// a key twice.
pub fn txn(request: &TxnRequest, ops_max: usize) -> Result<(), Rejection> {
    txn_parts(request, ops_max)?;
    Writes::of(&request.success)?;
    Writes::of(&request.failure)?;
    Ok(())
}

/// Returns whether an operation is empty. The API rejects those, so one in the log comes from a newer
/// version, which has executed it.
pub(super) fn has_unknown_operation(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|op| match &op.request {
        Some(Request::RequestTxn(nested)) => has_unknown_operation(nested),
        request => request.is_none(),
    })
}

fn txn_parts(request: &TxnRequest, ops_max: usize) -> Result<(), Rejection> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    let remaining = ops_max.checked_sub(ops).ok_or(Rejection::TooManyOps)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Rejection::EmptyKey);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(request)) => range(request)?,
            Some(Request::RequestPut(request)) => put(request)?,
            Some(Request::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Request::RequestTxn(request)) => txn_parts(request, remaining)?,
            None => return Err(Rejection::KeyNotFound),
        }
    }
    Ok(())
}

/// The keys that one branch of a transaction may write.
#[derive(Default)]
struct Writes<'a> {
    puts: HashSet<&'a [u8]>,
    deletes: Deletes<'a>,
}

impl<'a> Writes<'a> {
    /// Collects the writes of a branch. As in etcd, nested transactions are checked before this
    /// branch's puts; the order affects whether a request is rejected.
    fn of(ops: &'a [RequestOp]) -> Result<Self, Rejection> {
        let mut writes = Self::default();
        for op in ops {
            if let Some(Request::RequestDeleteRange(delete)) = &op.request {
                writes.deletes.add(&delete.key, &delete.range_end);
            }
        }
        for op in ops {
            if let Some(Request::RequestTxn(txn)) = &op.request {
                writes.add_either(Self::of(&txn.success)?, Self::of(&txn.failure)?)?;
            }
        }
        for op in ops {
            if let Some(Request::RequestPut(put)) = &op.request {
                writes.add_put(&put.key)?;
            }
        }
        Ok(writes)
    }

    /// Adds the writes of a nested transaction. Only one of its two branches runs, so both branches
    /// may write the same key.
    fn add_either(&mut self, success: Self, failure: Self) -> Result<(), Rejection> {
        for key in &success.puts {
            self.add_put(key)?;
        }
        for key in failure.puts {
            if !success.puts.contains(key) {
                self.add_put(key)?;
            }
        }
        self.deletes.extend(success.deletes);
        self.deletes.extend(failure.deletes);
        Ok(())
    }

    fn add_put(&mut self, key: &'a [u8]) -> Result<(), Rejection> {
        if self.deletes.contains(key) || !self.puts.insert(key) {
            return Err(Rejection::DuplicateKey);
        }
        Ok(())
    }
}

/// A set of deleted keys and ranges. Lookups must be fast, because a transaction may delete and put
/// tens of thousands of keys.
#[derive(Default)]
struct Deletes<'a> {
    keys: HashSet<&'a [u8]>,
    /// The start and end of each range. Invariant: ranges neither overlap nor touch.
    ranges: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> Deletes<'a> {
    fn add(&mut self, key: &'a [u8], end: &'a [u8]) {
        match end {
            [] => {
                self.keys.insert(key);
            }
            // This range has no upper bound. etcd's duplicate key check ignores puts within such a
            // range.
            [0] => {}
            _ if key < end => self.add_range(key, end),
            _ => {}
        }
    }

    fn add_range(&mut self, mut key: &'a [u8], mut end: &'a [u8]) {
        while let Some((&from, &up_to)) = self.ranges.range(..=end).next_back() {
            if up_to < key {
                break;
            }
            self.ranges.remove(from);
            key = key.min(from);
            end = end.max(up_to);
        }
        self.ranges.insert(key, end);
    }

    fn extend(&mut self, others: Self) {
        self.keys.extend(others.keys);
        for (key, end) in others.ranges {
            self.add_range(key, end);
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        let before = self.ranges.range(..=key).next_back();
        self.keys.contains(key) || before.is_some_and(|(_, end)| key < *end)
    }
}

/// Returns whether a transaction is read-only and can therefore bypass the log.
pub fn reads_only(request: &TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure);
    ops.all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

/// Returns whether a read-only transaction may be served from local, possibly stale state.
pub fn serializable(request: &TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure);
    ops.all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

const RECORD_OVERHEAD_BYTES: u64 = 256;

/// Returns etcd's estimate of the bytes that a put adds to the store.
pub fn put_cost(request: &PutRequest) -> u64 {
    RECORD_OVERHEAD_BYTES + (request.key.len() + request.value.len()) as u64
}

/// Returns the maximum number of bytes that a transaction may add, or 0 if it only reads and
/// deletes.
pub fn txn_cost(request: &TxnRequest) -> u64 {
    let branch = |ops: &[RequestOp]| ops.iter().map(op_cost).sum::<u64>();
    branch(&request.success).max(branch(&request.failure))
}

fn op_cost(op: &RequestOp) -> u64 {
    match &op.request {
        Some(Request::RequestPut(put)) => put_cost(put),
        Some(Request::RequestTxn(txn)) => txn_cost(txn),
        Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => 0,
    }
}

/// Returns the keys whose existing values a command may rewrite because of `ignore_value`.
pub fn ignore_value_keys(command: &Kind) -> Vec<&[u8]> {
    match command {
        Kind::Put(put) if put.ignore_value => vec![&put.key],
        Kind::Txn(txn) => ignore_value_keys_in(txn),
        _ => Vec::new(),
    }
}

fn ignore_value_keys_in(txn: &TxnRequest) -> Vec<&[u8]> {
    let ops = txn.success.iter().chain(&txn.failure);
    let keys = ops.flat_map(|op| match &op.request {
        Some(Request::RequestPut(put)) if put.ignore_value => vec![&put.key[..]],
        Some(Request::RequestTxn(nested)) => ignore_value_keys_in(nested),
        _ => Vec::new(),
    });
    keys.collect()
}
