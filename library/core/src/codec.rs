//! The encoding of all types as bytes, for messages and for the log on disk.
//!
//! Numbers are little-endian, and fields have a fixed order. Decoding never panics, and never allocates more than the
//! input is long (rule 11).

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{
    Base, Change, ChangeError, Conditions, Entry, EntryKind, HardState, Identity, Member,
    Membership, Position, Proposal, Refusal, ReplicaId, Role, Timing,
};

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
}

pub(crate) fn unknown<T>(what: &'static str, value: impl Into<u64>) -> Result<T, DecodeError> {
    Err(DecodeError::Unknown(what, value.into()))
}

macro_rules! codec_number {
    ($($number:ty: $put:ident $take:ident;)*) => {$(
        impl Codec for $number {
            fn encode(&self, out: &mut BytesMut) {
                out.$put(*self);
            }
            fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
                input.$take().or(Err(DecodeError::Short("a number")))
            }
        }
    )*};
}

/// A duration is a number of nanoseconds.
impl Codec for Duration {
    fn encode(&self, out: &mut BytesMut) {
        (self.as_nanos() as u64).encode(out);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        u64::decode(input).map(Self::from_nanos)
    }
}

codec_number! {
    u8: put_u8 try_get_u8;
    u32: put_u32_le try_get_u32_le;
    u64: put_u64_le try_get_u64_le;
}

impl Codec for bool {
    fn encode(&self, out: &mut BytesMut) {
        u8::from(*self).encode(out);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match u8::decode(input)? {
            0 => Ok(false),
            1 => Ok(true),
            other => unknown("flag", other),
        }
    }
}

impl Codec for Bytes {
    fn encode(&self, out: &mut BytesMut) {
        (self.len() as u32).encode(out);
        out.extend_from_slice(self);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let length = u32::decode(input)? as usize;
        if input.len() < length {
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
        String::from_utf8(bytes.to_vec()).or_else(|_| unknown("text of bytes", bytes.len() as u64))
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

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn encode(&self, out: &mut BytesMut) {
        self.0.encode(out);
        self.1.encode(out);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok((A::decode(input)?, B::decode(input)?))
    }
}

macro_rules! codec_list {
    ($($list:ty),*) => {$(
        impl<T: Codec> Codec for $list {
            fn encode(&self, out: &mut BytesMut) {
                (self.len() as u32).encode(out);
                self.iter().for_each(|item| item.encode(out));
            }
            fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
                // The list grows item by item. Memory is never reserved for a count that comes from outside.
                (0..u32::decode(input)?).map(|_| T::decode(input)).collect()
            }
        }
    )*};
}

codec_list! { Vec<T>, Arc<[T]> }

/// Implements [`Codec`] for structs. The fields are encoded in the given order, perhaps after a version.
#[doc(hidden)]
#[macro_export]
macro_rules! codec_struct {
    ($($name:ident $(after $version:path)? { $($field:tt),* $(,)? })*) => {$(
        impl $crate::Codec for $name {
            fn encode(&self, out: &mut bytes::BytesMut) {
                $($crate::Codec::encode(&$version, out);)?
                $($crate::Codec::encode(&self.$field, out);)*
            }
            fn decode(input: &mut bytes::Bytes) -> Result<Self, $crate::DecodeError> {
                $(match <u8 as $crate::Codec>::decode(input)? {
                    version if version == $version => {}
                    other => {
                        return Err($crate::DecodeError::Unknown("message version", other.into()));
                    }
                })?
                Ok(Self { $($field: $crate::Codec::decode(input)?),* })
            }
        }
    )*};
}

/// Implements [`Codec`] for enums. A byte says which variant it is; the values in the variant follow.
#[doc(hidden)]
#[macro_export]
macro_rules! codec_enum {
    ($($name:ident $(<$($of:ident),*>)? as $what:literal {
        $($variant:ident $(($($held:ident),*))? $({ $($field:ident),* })? = $tag:literal),* $(,)?
    })*) => {$(
        impl $(<$($of: $crate::Codec),*>)? $crate::Codec for $name $(<$($of),*>)? {
            fn encode(&self, out: &mut bytes::BytesMut) {
                match self {$(
                    Self::$variant $(($($held),*))? $({ $($field),* })? => {
                        <u8 as $crate::Codec>::encode(&$tag, out);
                        $($($crate::Codec::encode($held, out);)*)?
                        $($($crate::Codec::encode($field, out);)*)?
                    }
                )*}
            }
            fn decode(input: &mut bytes::Bytes) -> Result<Self, $crate::DecodeError> {
                match <u8 as $crate::Codec>::decode(input)? {
                    $($tag => {
                        $($(let $held = $crate::Codec::decode(input)?;)*)?
                        $($(let $field = $crate::Codec::decode(input)?;)*)?
                        Ok(Self::$variant $(($($held),*))? $({ $($field),* })?)
                    })*
                    other => Err($crate::DecodeError::Unknown($what, other.into())),
                }
            }
        }
    )*};
}

codec_enum! {
    Option<T> as "option" { None = 0, Some(value) = 1 }
    Result<T, E> as "result" { Err(error) = 0, Ok(value) = 1 }
    EntryKind as "entry kind" { Noop = 0, Command = 1, Membership = 2, Commands = 3, Session = 4, Digest = 5, Wake = 6, Skip = 7 }
    Role as "member role" { Voter = 0, Learner = 1 }
    Refusal as "refusal" {
        NoLeader = 0, Transferring = 1, Busy = 2, DiskFull = 3, Condition(today) = 4, Change(error) = 5, Unknown = 6,
        Witness = 7,
    }
    Change as "change" {
        Add(member) = 0, Remove(id) = 1, SetRole(id, role) = 2, SetAddress(id, address) = 3,
        SetPriority(id, priority) = 4, Bind(id, incarnation) = 5, SetTiming(timing) = 6,
    }
    ChangeError as "change error" {
        UnderWay = 0, Unknown(id) = 1, Known(id) = 2, AddressInUse(address, by) = 3, NoVoters = 4,
        Lags(id, entries) = 5, Timing(timing) = 6, Unreadable = 7,
        NoQuorum(absent) = 8, Witness(id) = 9, NobodyToLead = 10,
    }
}

codec_struct! {
    ReplicaId { 0 }
    Position { term, index }
    Member { id, incarnation, address, role, next_role, promote_when_caught_up, replaces, priority, witness }
    Membership { version, members, timing }
    Timing { heartbeat, election }
    Conditions { leader_term, members_version, index_max }
    Proposal { kind, checksum, payload, conditions }
    Identity { cluster, replica, incarnation, boot, founders }
    HardState { term, vote, committed, replaced_in, diverged_at, lost_up_to }
    Base { position, membership, terms }
}

impl Codec for Entry {
    fn encode(&self, out: &mut BytesMut) {
        self.position.encode(out);
        self.kind.encode(out);
        0u8.encode(out); // Flags. There are none yet.
        self.time.encode(out);
        self.checksum.encode(out);
        0u32.encode(out); // The length of extensions. There are none yet, and decoding skips them.
        self.payload.encode(out);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let (position, kind) = (Position::decode(input)?, EntryKind::decode(input)?);
        let flags = u8::decode(input)?;
        if flags != 0 {
            return unknown("entry flags", flags);
        }
        let (time, checksum) = (u64::decode(input)?, u32::decode(input)?);
        let _extensions = Bytes::decode(input)?;
        Ok(Self {
            position,
            kind,
            time,
            checksum,
            payload: Bytes::decode(input)?,
        })
    }
}
