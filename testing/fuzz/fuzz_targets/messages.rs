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

/// The maximum ratio of allocated memory to input size. The worst case is a list of changes, each
/// of which takes only three bytes of input, in a vector that grows by doubling.
const MAX_AMPLIFICATION: usize = 2 * size_of::<Change>() / 3;
const SLACK_BYTES: usize = 1 << 10;

fuzz_target!(|input: &[u8]| {
    let input = Bytes::copy_from_slice(input);
    decode::<Message>(&input);
    decode::<Identity>(&input);
    decode::<SnapshotMeta>(&input);
    decode::<HardState>(&input);
    decode::<Membership>(&input);
    decode::<Entry>(&input);
    decode::<Proposal>(&input);
    decode::<Vec<Change>>(&input);
});

/// Decodes `input`, and checks that the value survives a round trip.
fn decode<T: Codec + PartialEq + Debug>(input: &Bytes) {
    let limit = MAX_AMPLIFICATION * input.len() + SLACK_BYTES;
    if let Ok(value) = with_allocation_limit(limit, || T::decode(&mut input.clone())) {
        assert_eq!(T::from_bytes(value.to_bytes()), Ok(value));
    }
}
