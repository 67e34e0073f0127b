//! Arbitrary messages, entries and memberships.

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use littleraft_core::Codec;

/// A value that is decoded from the fuzzer's input, or `None` if the input does not encode one.
///
/// The derived decoders serve as generators, so new fields and variants are fuzzed automatically.
/// CBOR also suits Raft better than a derived `Arbitrary`: a small number takes one byte instead of
/// eight, so terms and indexes often match.
#[derive(Debug)]
pub struct Decoded<T>(pub Option<T>);

impl<'a, T: Codec> Arbitrary<'a> for Decoded<T> {
    // An error would remove the input from the corpus, so the fuzzer could not discover a valid
    // encoding one field at a time.
    fn arbitrary(input: &mut Unstructured<'a>) -> arbitrary::Result<Self> {
        let mut rest = Bytes::copy_from_slice(input.peek_bytes(input.len()).unwrap_or_default());
        let value = T::decode(&mut rest).ok();
        input.bytes(input.len() - rest.len())?;
        Ok(Self(value))
    }
}
