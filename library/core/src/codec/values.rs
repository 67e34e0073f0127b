//! The encoding of integers, bytes, strings and collections.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{Codec, DecodeError, codec_enum};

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
            #[inline]
            fn encode(&self, out: &mut BytesMut) {
                out.$put(*self);
            }
            #[inline]
            fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
                input.$take().or(Err(DecodeError::Short("a number")))
            }
        }
    )*};
}

codec_numbers! {
    u8: put_u8 try_get_u8;
    u32: put_u32_le try_get_u32_le;
    u64: put_u64_le try_get_u64_le;
}

/// A duration is encoded in nanoseconds.
impl Codec for Duration {
    fn encode(&self, out: &mut BytesMut) {
        (self.as_nanos() as u64).encode(out);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        u64::decode(input).map(Self::from_nanos)
    }
}

impl Codec for Bytes {
    fn encode(&self, out: &mut BytesMut) {
        (self.len() as u32).encode(out);
        out.extend_from_slice(self);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let length = u32::decode(input)? as usize;
        if length > input.len() {
            return Err(DecodeError::Short("a payload"));
        }
        Ok(input.split_to(length))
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
    fn encode(&self, out: &mut BytesMut) {
        (**self).encode(out);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        T::decode(input).map(Self::new)
    }
}

macro_rules! codec_tuples {
    ($(($($part:ident $at:tt),*))*) => {$(
        impl<$($part: Codec),*> Codec for ($($part),*) {
            fn encode(&self, out: &mut BytesMut) {
                $(self.$at.encode(out);)*
            }
            fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
                Ok(($($part::decode(input)?),*))
            }
        }
    )*};
}

codec_tuples! { (A 0, B 1) (A 0, B 1, C 2) }

macro_rules! codec_collections {
    ($($collection:ty: [$($bounds:tt)*] $($part:ident),*;)*) => {$(
        impl<$($bounds)*> Codec for $collection {
            fn encode(&self, out: &mut BytesMut) {
                (self.len() as u32).encode(out);
                #[allow(unused_parens, reason = "map items are key-value pairs")]
                for ($($part),*) in self.iter() {
                    $($part.encode(out);)*
                }
            }
            fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
                // The count is untrusted, so grow the collection item by item instead of
                // preallocating.
                let count = u32::decode(input)?;
                (0..count).map(|_| Codec::decode(input)).collect()
            }
        }
    )*};
}

codec_collections! {
    Vec<T>: [T: Codec] item;
    Arc<[T]>: [T: Codec] item;
    BTreeMap<K, V>: [K: Codec + Ord, V: Codec] key, value;
}

codec_enum! {
    Option<T> as "option" { None = 0, Some(value) = 1 }
    Result<T, E> as "result" { Err(error) = 0, Ok(value) = 1 }
}
