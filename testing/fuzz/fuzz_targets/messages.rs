//! Fuzzes the core's decoders, which handle both peer messages and log files.
//!
//! The core's test `values_round_trip` checks the converse: that generated values can be decoded.

#![no_main]

use std::fmt::Debug;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use littleraft_core::{
    Change, Codec, Entry, HardState, Identity, Membership, Message, Proposal, SnapshotMeta,
};
use littleraft_fuzz::with_allocation_limit;

/// The maximum ratio of allocated memory to input size. Skipping an unknown field takes up to 16
/// bytes for each nested array, which is one byte of input, in a vector that grows by doubling.
const MAX_AMPLIFICATION: usize = 32;
/// The same ratio for a list of changes, each of which may take only three bytes of input.
const MAX_CHANGES_AMPLIFICATION: usize = 2 * size_of::<Change>() / 3;
const SLACK_BYTES: usize = 1 << 10;

fuzz_target!(|input: &[u8]| {
    let input = Bytes::copy_from_slice(input);
    decode::<Message>(&input, MAX_AMPLIFICATION);
    decode::<Identity>(&input, MAX_AMPLIFICATION);
    decode::<SnapshotMeta>(&input, MAX_AMPLIFICATION);
    decode::<HardState>(&input, MAX_AMPLIFICATION);
    decode::<Membership>(&input, MAX_AMPLIFICATION);
    decode::<Entry>(&input, MAX_AMPLIFICATION);
    decode::<Proposal>(&input, MAX_AMPLIFICATION);
    decode::<Vec<Change>>(&input, MAX_CHANGES_AMPLIFICATION);
});

/// Decodes `input`, and checks that the value survives a round trip.
fn decode<T: Codec + PartialEq + Debug>(input: &Bytes, amplification: usize) {
    let limit = amplification * input.len() + SLACK_BYTES;
    if let Ok(value) = with_allocation_limit(limit, || T::decode(&mut input.clone())) {
        assert_eq!(T::from_bytes(value.to_bytes()), Ok(value));
    }
}
