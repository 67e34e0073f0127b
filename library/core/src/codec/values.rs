//! The encoding of integers, bytes, strings and collections.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{Codec, DecodeError, Format, codec_enum, wire_by_default};

/// The maximum payload length in a recording. It limits the allocation that a corrupted recording
/// can cause.
const RECORDED_BYTES_MAX: usize = 1 << 30;
const SHORT_NUMBER: DecodeError = DecodeError::Short("a number");

impl Codec for u8 {
    fn encode(&self, out: &mut BytesMut) {
        out.put_u8(*self);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        input.try_get_u8().or(Err(SHORT_NUMBER))
    }
}

impl Codec for bool {
    fn encode(&self, out: &mut BytesMut) {
        u8::from(*self).encode(out);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match u8::decode(input)? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(DecodeError::Unknown("flag", other.into())),
        }
    }
}

macro_rules! codec_numbers {
    ($($number:ty: $put:ident $take:ident;)*) => {$(
        impl Codec for $number {
            wire_by_default!();
            #[inline]
            fn encode_as(&self, format: Format, out: &mut BytesMut) {
                match format {
                    Format::Wire => out.$put(*self as _),
                    Format::Record => put_varint(*self as u64, out),
                }
            }
            #[inline]
            fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
                let number = match format {
                    Format::Wire => input.$take().or(Err(SHORT_NUMBER))? as u64,
                    Format::Record => take_varint(input)?,
                };
                Self::try_from(number).or(Err(DecodeError::Unknown("number", number)))
            }
        }
    )*};
}

codec_numbers! {
    u32: put_u32_le try_get_u32_le;
    u64: put_u64_le try_get_u64_le;
    usize: put_u64_le try_get_u64_le;
}

fn put_varint(mut number: u64, out: &mut BytesMut) {
    while number >= 0x80 {
        out.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

fn take_varint(input: &mut Bytes) -> Result<u64, DecodeError> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = u8::decode(input)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(DecodeError::Unknown("number", number))
}

/// A duration is encoded in nanoseconds.
impl Codec for Duration {
    wire_by_default!();
    fn encode_as(&self, format: Format, out: &mut BytesMut) {
        (self.as_nanos() as u64).encode_as(format, out);
    }
    fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
        u64::decode_as(format, input).map(Self::from_nanos)
    }
}

/// The flight recorder stores only the length, and decoding fills the bytes with zeros.
impl Codec for Bytes {
    wire_by_default!();
    fn encode_as(&self, format: Format, out: &mut BytesMut) {
        (self.len() as u32).encode_as(format, out);
        if format == Format::Wire {
            out.extend_from_slice(self);
        }
    }
    fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
        let length = u32::decode_as(format, input)? as usize;
        match format {
            Format::Wire if length <= input.len() => Ok(input.split_to(length)),
            Format::Record if length <= RECORDED_BYTES_MAX => Ok(vec![0; length].into()),
            _ => Err(DecodeError::Short("a payload")),
        }
    }
}

impl Codec for String {
    fn encode(&self, out: &mut BytesMut) {
        Bytes::copy_from_slice(self.as_bytes()).encode(out);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let bytes = Bytes::decode(input)?;
        let length = bytes.len() as u64;
        Self::from_utf8(bytes.to_vec())
            .or(Err(DecodeError::Unknown("string encoding, length", length)))
    }
}

impl<T: Codec> Codec for Box<T> {
    wire_by_default!();
    fn encode_as(&self, format: Format, out: &mut BytesMut) {
        (**self).encode_as(format, out);
    }
    fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
        T::decode_as(format, input).map(Self::new)
    }
}

macro_rules! codec_tuples {
    ($(($($part:ident $at:tt),*))*) => {$(
        impl<$($part: Codec),*> Codec for ($($part),*) {
            wire_by_default!();
            fn encode_as(&self, format: Format, out: &mut BytesMut) {
                $(self.$at.encode_as(format, out);)*
            }
            fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
                Ok(($($part::decode_as(format, input)?),*))
            }
        }
    )*};
}

codec_tuples! { (A 0, B 1) (A 0, B 1, C 2) }

macro_rules! codec_collections {
    ($($collection:ty: [$($bounds:tt)*] $($part:ident),*;)*) => {$(
        impl<$($bounds)*> Codec for $collection {
            wire_by_default!();
            fn encode_as(&self, format: Format, out: &mut BytesMut) {
                (self.len() as u32).encode_as(format, out);
                #[allow(unused_parens, reason = "map items are key-value pairs")]
                for ($($part),*) in self.iter() {
                    $($part.encode_as(format, out);)*
                }
            }
            fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
                // The count is untrusted, so grow the collection item by item instead of
                // preallocating.
                let count = u32::decode_as(format, input)?;
                (0..count).map(|_| Codec::decode_as(format, input)).collect()
            }
        }
    )*};
}

codec_collections! {
    Vec<T>: [T: Codec] item;
    VecDeque<T>: [T: Codec] item;
    Arc<[T]>: [T: Codec] item;
    BTreeSet<T>: [T: Codec + Ord] item;
    BTreeMap<K, V>: [K: Codec + Ord, V: Codec] key, value;
}

codec_enum! {
    Option<T> as "option" { None = 0, Some(value) = 1 }
    Result<T, E> as "result" { Err(error) = 0, Ok(value) = 1 }
}
