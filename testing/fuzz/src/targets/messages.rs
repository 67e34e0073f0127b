//! A target for the core's decoders, which handle both peer messages and log files.

use std::fmt::Debug;

use arbtest::arbitrary::{Result, Unstructured};
use bytes::Bytes;
use littleraft_core::{
    Codec, Entry, HardState, Identity, Membership, Message, Proposal, SnapshotMeta,
};

use crate::memory::within;
use crate::mutate::mutate;
use crate::values;

/// The maximum ratio of allocated memory to input size. Skipping an unknown field takes up to 16
/// bytes for each nested array, which is one byte of input, in a vector that grows by doubling.
const MAX_AMPLIFICATION: usize = 32;
const SLACK_BYTES: usize = 1 << 10;

pub fn run(u: &mut Unstructured<'_>) -> Result<()> {
    match u.int_in_range(0..=9)? {
        0 => check(u, values::identity),
        1 => check(u, values::base),
        2 => check(u, values::hard_state),
        3 => check(u, values::membership),
        4 => check(u, values::entry),
        5 => check(u, values::proposal),
        6 => garbage(u),
        _ => check(u, values::message),
    }
}

/// Checks that a valid value round-trips. A mutated encoding may yield an error or a different
/// value.
fn check<T: Codec + PartialEq + Debug>(
    u: &mut Unstructured<'_>,
    make: impl Fn(&mut Unstructured<'_>) -> Result<T>,
) -> Result<()> {
    let value = make(u)?;
    let encoded = value.to_bytes();
    assert_eq!(T::from_bytes(encoded.clone()), Ok(value));
    let mut damaged = encoded.to_vec();
    mutate(u, &mut damaged)?;
    decode::<T>(damaged);
    Ok(())
}

fn garbage(u: &mut Unstructured<'_>) -> Result<()> {
    let bytes = u.bytes(u.len())?.to_vec();
    decode::<Message>(bytes.clone());
    decode::<Identity>(bytes.clone());
    decode::<SnapshotMeta>(bytes.clone());
    decode::<HardState>(bytes.clone());
    decode::<Membership>(bytes.clone());
    decode::<Entry>(bytes.clone());
    decode::<Proposal>(bytes);
    Ok(())
}

fn decode<T: Codec + PartialEq + Debug>(bytes: Vec<u8>) {
    let bytes = Bytes::from(bytes);
    let bound = MAX_AMPLIFICATION * bytes.len() + SLACK_BYTES;
    let decoded = within(bound, || T::from_bytes(bytes.clone()));
    if let Ok(value) = decoded {
        assert_eq!(T::from_bytes(value.to_bytes()), Ok(value));
    }
}
