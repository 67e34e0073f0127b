//! Binary encoding. A single field list per type defines its encoding in messages and on disk.
//!
//! Decoding never panics and never allocates more than the length of the input.

mod fields;
mod macros;
mod values;

use core::fmt;

use bytes::{Bytes, BytesMut};

/// An error that occurred while decoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The input ended in the middle of the named type.
    Short(&'static str),
    /// The named type has a value that this version does not recognize.
    Unknown(&'static str, u64),
    /// The input has this many trailing bytes.
    Trailing(usize),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Short(what) => write!(f, "unexpected end of input while decoding {what}"),
            Self::Unknown(what, value) => {
                write!(
                    f,
                    "unknown {what} {value} (the data is corrupted or from a newer version)"
                )
            }
            Self::Trailing(count) => write!(f, "{count} trailing bytes after the end of the value"),
        }
    }
}

impl core::error::Error for DecodeError {}

/// A type with a stable encoding. Integers are little-endian and have a fixed size.
pub trait Codec: Sized {
    /// Appends the encoding of `self` to `out`.
    fn encode(&self, out: &mut BytesMut);

    /// Decodes a value from the front of `input` and advances past it. Payloads share the input's
    /// memory.
    ///
    /// # Errors
    ///
    /// Fails if the input is too short or contains a value that this version does not recognize.
    /// The remaining contents of `input` are then unspecified.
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
