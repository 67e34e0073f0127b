//! Fuzzes the decoding and the validation of client requests.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest, TxnRequest};
use littleraft_fuzz::with_allocation_limit;
use littleraft_server::command::Command;
use littleraft_server::store::{
    check_put, check_range, check_txn, put_cost, reads_only, serializable, txn_cost,
};
use prost::Message;

/// The maximum ratio of allocated memory to input size. An empty message takes two bytes when
/// encoded, but up to 200 bytes in memory.
const MAX_AMPLIFICATION: usize = 256;
const SLACK_BYTES: usize = 4 << 10;

fuzz_target!(|input: &[u8]| run(&Bytes::copy_from_slice(input)));

fn run(input: &Bytes) {
    if let Some(range) = decode::<RangeRequest>(input) {
        let _ = check_range(&range);
    }
    if let Some(put) = decode::<PutRequest>(input) {
        let _ = check_put(&put);
        put_cost(&put);
    }
    if let Some(txn) = decode::<TxnRequest>(input) {
        let _ = check_txn(&txn, 128);
        txn_cost(&txn);
        reads_only(&txn);
        serializable(&txn);
    }
    decode::<Command>(input);
}

fn decode<T: Message + Default>(input: &Bytes) -> Option<T> {
    let limit = MAX_AMPLIFICATION * input.len() + SLACK_BYTES;
    with_allocation_limit(limit, || T::decode(input.clone())).ok()
}
