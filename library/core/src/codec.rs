//! The encoding of all types as bytes. One list of a type's fields serves messages, the log on disk and the record.
//!
//! Decoding the format [`Format::Wire`] never panics, and never allocates more than the input is long (rule 11).

mod lists;
mod macros;
mod values;

use core::fmt;

use bytes::{Bytes, BytesMut};

/// Bytes that can't be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The input ends inside this type.
    Short(&'static str),
    /// This type has a value that this version does not know.
    Unknown(&'static str, u64),
    /// This many bytes are left over.
    Trailing(usize),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Short(what) => write!(f, "the input ends inside {what}"),
            Self::Unknown(what, value) => {
                write!(f, "unknown {what} {value}: of a newer version, or damaged")
            }
            Self::Trailing(count) => write!(f, "{count} bytes are left over"),
        }
    }
}

impl core::error::Error for DecodeError {}

/// The two encodings of a type. Both have the same fields in the same order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// For messages and for the log on disk. It is stable. Numbers are little-endian, and have a fixed size.
    Wire,
    /// For the record of a replica's inputs, from which [`Raft`](crate::Raft) computes again all that it did. A number takes a
    /// byte for each seven bits. Commands are recorded by their length only, because the algorithm never looks into them. Only
    /// the version that has written a record reads it.
    Record,
}

/// A type with a stable encoding.
pub trait Codec: Sized {
    /// Appends the encoding of `self` to `out`.
    fn encode(&self, out: &mut BytesMut);

    /// Decodes a value from the front of `input` and removes it there. Payloads share the memory of the input.
    ///
    /// # Errors
    /// If the input is too short, or has a value that this version does not know. It is not defined what is then left
    /// of the input.
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError>;

    /// Returns the encoding of `self`.
    fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.encode(&mut out);
        out.freeze()
    }

    /// Decodes a value that fills the whole input.
    ///
    /// # Errors
    /// Like [`Codec::decode`], and if bytes are left over.
    fn from_bytes(mut input: Bytes) -> Result<Self, DecodeError> {
        let value = Self::decode(&mut input)?;
        if !input.is_empty() {
            return Err(DecodeError::Trailing(input.len()));
        }
        Ok(value)
    }

    /// Like [`Codec::encode`], in either format. A type of another crate needs only one, and leaves this out.
    fn encode_as(&self, _format: Format, out: &mut BytesMut) {
        self.encode(out);
    }

    /// Like [`Codec::decode`], in either format.
    ///
    /// # Errors
    /// Like [`Codec::decode`].
    fn decode_as(_format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
        Self::decode(input)
    }
}
