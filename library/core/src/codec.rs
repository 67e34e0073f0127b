//! The encoding of messages and stored data: CBOR (RFC 8949), derived with `minicbor`.
//!
//! A struct is an array, and `#[n(2)]` is a field's position in it. A decoder skips the fields that
//! it does not know, and reads a missing `Option` as `None`, so that neighboring versions
//! understand each other. `docs/reference/stability.md` has the rule for adding a field.
//!
//! Payloads are slices of the input, which is passed to the decoders as their context. A type that
//! contains a payload therefore declares `#[cbor(context_bound = "AsRef<Bytes>")]`.
//! Fields of type `Bytes`, `Arc<[T]>` and `Duration` must use the functions in this module, and
//! so must an `Option` field that contains an enum at any depth.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use minicbor::data::Type;
use minicbor::decode::{self, Decode, Decoder};
use minicbor::encode::{self, Encode, Encoder, Write};

/// The maximum encoded size of a `u64`.
pub(crate) const U64_BYTES_MAX: usize = 9;
/// The maximum encoded size of a `LogId` or a `MemberId`, each an array of two `u64`.
pub(crate) const ID_BYTES_MAX: usize = 1 + 2 * U64_BYTES_MAX;

/// Converts a message, an entry or another value to and from bytes.
///
/// Decoding never panics, and its time and memory are at most proportional to the input's length.
pub trait Codec: Sized {
    /// Appends the encoding of `self` to `out`.
    fn encode(&self, out: &mut BytesMut);

    /// Decodes a value from the front of `input` and advances past it. Payloads share the input's
    /// memory.
    ///
    /// # Errors
    ///
    /// Fails if the input is truncated, corrupted or from an incompatible version.
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError>;

    /// Returns the encoding of `self`.
    fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.encode(&mut out);
        out.freeze()
    }

    /// Decodes a value that occupies the entire input.
    ///
    /// # Errors
    ///
    /// Fails like [`Codec::decode`], and also if there are trailing bytes.
    fn from_bytes(mut input: Bytes) -> Result<Self, DecodeError> {
        let value = Self::decode(&mut input)?;
        if !input.is_empty() {
            return Err(DecodeError::Trailing(input.len()));
        }
        Ok(value)
    }
}

impl<T: for<'a> Encode<Source<'a>> + for<'a> Decode<'a, Source<'a>>> Codec for T {
    fn encode(&self, out: &mut BytesMut) {
        // `context_bound` also applies to encoders, although they have no input.
        static NO_INPUT: Bytes = Bytes::new();
        minicbor::encode_with(self, Sink(out), &mut Source(&NO_INPUT))
            .expect("encoding into memory should not fail");
    }

    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(input);
        let value = decoder.decode_with(&mut Source(input)).map_err(to_decode_error)?;
        input.advance(decoder.position());
        Ok(value)
    }
}

/// The context of a decoder: the buffer that it reads.
#[derive(Debug)]
pub struct Source<'a>(&'a Bytes);

impl AsRef<Bytes> for Source<'_> {
    fn as_ref(&self) -> &Bytes {
        self.0
    }
}

struct Sink<'a>(&'a mut BytesMut);

impl Write for Sink<'_> {
    type Error = !;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), !> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// An error that occurred while decoding.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input ended in the middle of a value.
    Truncated,
    /// The input contains the described value, which this version does not accept.
    Invalid(String),
    /// The input has this many trailing bytes.
    Trailing(usize),
}

fn to_decode_error(error: decode::Error) -> DecodeError {
    if error.is_end_of_input() {
        DecodeError::Truncated
    } else {
        DecodeError::Invalid(error.to_string())
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("unexpected end of input"),
            Self::Invalid(reason) => f.write_str(reason),
            Self::Trailing(count) => write!(f, "{count} trailing bytes after the end of the value"),
        }
    }
}

impl core::error::Error for DecodeError {}

/// The encoding of a `Bytes` field: `#[cbor(n(0), with = "codec::payload")]`.
pub mod payload {
    use super::*;

    /// Encodes a byte string.
    pub fn encode<C, W: Write>(
        payload: &Bytes,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        encoder.bytes(payload)?.ok()
    }

    /// Decodes a byte string without copying it.
    pub fn decode(
        decoder: &mut Decoder<'_>,
        source: &mut impl AsRef<Bytes>,
    ) -> Result<Bytes, decode::Error> {
        Ok(source.as_ref().slice_ref(decoder.bytes()?))
    }
}

/// The encoding of an `Option<Bytes>` field.
pub mod optional_payload {
    use minicbor::bytes::ByteSlice;

    use super::*;

    /// Encodes a byte string or null.
    pub fn encode<C, W: Write>(
        payload: &Option<Bytes>,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        minicbor::bytes::encode(&payload.as_deref(), encoder, context)
    }

    /// Decodes a byte string without copying it, or null.
    pub fn decode(
        decoder: &mut Decoder<'_>,
        source: &mut impl AsRef<Bytes>,
    ) -> Result<Option<Bytes>, decode::Error> {
        let payload: Option<&ByteSlice> = decoder.decode()?;
        Ok(payload.map(|payload| source.as_ref().slice_ref(payload)))
    }
}

/// The encoding of an `Arc<[T]>` field.
pub mod shared_list {
    use super::*;

    /// Encodes a list.
    pub fn encode<C, T: Encode<C>, W: Write>(
        list: &[T],
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        list.encode(encoder, context)
    }

    /// Decodes a list.
    pub fn decode<'a, C, T: Decode<'a, C>>(
        decoder: &mut Decoder<'a>,
        source: &mut C,
    ) -> Result<Arc<[T]>, decode::Error> {
        decoder.decode_with::<C, Vec<T>>(source).map(Arc::from)
    }
}

/// The encoding of a `Duration` field as a number of nanoseconds.
pub mod nanos {
    use super::*;

    /// Encodes a duration, saturating at the end of the range.
    pub fn encode<C, W: Write>(
        duration: &Duration,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        encoder.u64(crate::time::nanos(*duration))?.ok()
    }

    /// Decodes a duration.
    pub fn decode<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Duration, decode::Error> {
        decoder.u64().map(Duration::from_nanos)
    }
}

/// Decodes an `Option` field that contains an enum at any depth.
///
/// A derived decoder reads such a field as `None` if it has an unknown variant, which would alter
/// the data of a newer version. This function returns an error that the decoder does not suppress.
pub fn optional<'a, C, T: Decode<'a, C>>(
    decoder: &mut Decoder<'a>,
    source: &mut C,
) -> Result<Option<T>, decode::Error> {
    match decoder.decode_with(source) {
        Err(error) if error.is_unknown_variant() => Err(decode::Error::message(error)),
        result => result,
    }
}

/// Decodes a `Duration` field. The decoder of `minicbor` 2.1 panics if the value overflows.
pub fn duration<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Duration, decode::Error> {
    let (seconds, nanos): (u64, u32) = decoder.decode()?;
    let duration = Duration::from_secs(seconds).checked_add(Duration::from_nanos(nanos.into()));
    duration.ok_or_else(|| decode::Error::message("duration overflows"))
}

/// Decodes an `Option<Duration>` field.
pub fn optional_duration<C>(
    decoder: &mut Decoder<'_>,
    source: &mut C,
) -> Result<Option<Duration>, decode::Error> {
    match decoder.datatype()? {
        Type::Null => decoder.null().map(|()| None),
        _ => duration(decoder, source).map(Some),
    }
}
