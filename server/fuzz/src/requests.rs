//! Generates arbitrary client requests. Only a few distinct keys are used, so that requests often
//! affect the same key. `Arbitrary` cannot be derived, because these types are generated.

use arbitrary::{Result, Unstructured};
use bytes::Bytes;
use littleraft_api::etcdserverpb::compare::TargetUnion;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use littleraft_server::command::command::Kind;
use littleraft_server::command::{MemberAttributes, RaiseRevision};

const DEPTH_MAX: usize = 3;
const LIST_LENGTH_MAX: usize = 4;

/// Generates a command that changes keys or members.
pub fn command(u: &mut Unstructured<'_>) -> Result<Kind> {
    Ok(match u.int_in_range(0..=10)? {
        0 => Kind::DeleteRange(delete(u)?),
        1 => Kind::Compact(CompactionRequest { revision: signed(u)?, physical: false }),
        2 => Kind::Attributes(MemberAttributes {
            id: u.arbitrary()?,
            name: u.arbitrary()?,
            client_urls: u.arbitrary()?,
            token_key: None,
        }),
        3 => Kind::RaiseRevision(RaiseRevision { by: u.arbitrary()? }),
        4..=6 => Kind::Txn(txn(u)?),
        _ => Kind::Put(put(u)?),
    })
}

/// Generates a range request.
pub fn range(u: &mut Unstructured<'_>) -> Result<RangeRequest> {
    Ok(RangeRequest {
        key: key(u)?,
        range_end: range_end(u)?,
        limit: signed(u)?,
        revision: signed(u)?,
        sort_order: enum_value(u)?,
        sort_target: enum_value(u)?,
        serializable: u.arbitrary()?,
        keys_only: u.arbitrary()?,
        count_only: u.arbitrary()?,
        min_mod_revision: signed(u)?,
        max_mod_revision: signed(u)?,
        min_create_revision: signed(u)?,
        max_create_revision: signed(u)?,
    })
}

fn put(u: &mut Unstructured<'_>) -> Result<PutRequest> {
    let plain = u.ratio(3, 4)?;
    Ok(PutRequest {
        key: key(u)?,
        value: payload(u)?,
        lease: if plain { 0 } else { signed(u)? },
        prev_kv: u.arbitrary()?,
        ignore_value: !plain && u.arbitrary()?,
        ignore_lease: !plain && u.arbitrary()?,
    })
}

fn delete(u: &mut Unstructured<'_>) -> Result<DeleteRangeRequest> {
    Ok(DeleteRangeRequest { key: key(u)?, range_end: range_end(u)?, prev_kv: u.arbitrary()? })
}

/// Generates a transaction, which may be nested.
pub fn txn(u: &mut Unstructured<'_>) -> Result<TxnRequest> {
    nested_txn(u, 0)
}

fn nested_txn(u: &mut Unstructured<'_>, depth: usize) -> Result<TxnRequest> {
    Ok(TxnRequest {
        compare: list(u, compare)?,
        success: list(u, |u| operation(u, depth))?,
        failure: list(u, |u| operation(u, depth))?,
    })
}

fn operation(u: &mut Unstructured<'_>, depth: usize) -> Result<RequestOp> {
    let request = match u.int_in_range(0..=6)? {
        0 if depth < DEPTH_MAX => Request::RequestTxn(nested_txn(u, depth + 1)?),
        1 => Request::RequestDeleteRange(delete(u)?),
        2 | 3 => Request::RequestRange(range(u)?),
        _ => Request::RequestPut(put(u)?),
    };
    // The API rejects an empty operation, and one in the log would stop the store.
    Ok(RequestOp { request: Some(request) })
}

fn compare(u: &mut Unstructured<'_>) -> Result<Compare> {
    let union = match u.int_in_range(0..=5)? {
        0 => None,
        1 => Some(TargetUnion::Version(signed(u)?)),
        2 => Some(TargetUnion::CreateRevision(signed(u)?)),
        3 => Some(TargetUnion::ModRevision(signed(u)?)),
        4 => Some(TargetUnion::Lease(signed(u)?)),
        _ => Some(TargetUnion::Value(payload(u)?)),
    };
    Ok(Compare {
        result: enum_value(u)?,
        target: enum_value(u)?,
        key: key(u)?,
        range_end: range_end(u)?,
        target_union: union,
    })
}

fn key(u: &mut Unstructured<'_>) -> Result<Bytes> {
    if u.ratio(1, 20)? {
        payload(u)
    } else {
        Ok(Bytes::from_static(u.choose(&[b"a", b"b", b"c", b"d"])?.as_slice()))
    }
}

/// Generates a range end: a single key, several keys, all keys from the start, or a reversed range.
fn range_end(u: &mut Unstructured<'_>) -> Result<Bytes> {
    match u.int_in_range(0..=5)? {
        0 => Ok(Bytes::from_static(&[0])),
        1 | 2 => key(u),
        _ => Ok(Bytes::new()),
    }
}

fn signed(u: &mut Unstructured<'_>) -> Result<i64> {
    Ok(match u.int_in_range(0..=10)? {
        0 => u.arbitrary()?,
        1 => i64::MIN,
        2 => i64::MAX,
        3 => -1,
        4..=6 => u.int_in_range(0..=12)?,
        _ => 0,
    })
}

/// Generates an enum value, usually a valid one.
fn enum_value(u: &mut Unstructured<'_>) -> Result<i32> {
    if u.ratio(1, 20)? { u.arbitrary() } else { u.int_in_range(0..=4) }
}

fn payload(u: &mut Unstructured<'_>) -> Result<Bytes> {
    u.arbitrary::<Vec<u8>>().map(Bytes::from)
}

fn list<T>(
    u: &mut Unstructured<'_>,
    generate: impl Fn(&mut Unstructured<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    let length = u.int_in_range(0..=LIST_LENGTH_MAX)?;
    (0..length).map(|_| generate(u)).collect()
}
