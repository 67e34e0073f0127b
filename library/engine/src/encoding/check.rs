//! Rejects values that MessagePack would alter, or that are nested too deeply to decode.

use std::fmt::Display;

use rmp_serde::encode::Error;
use serde::ser::{self, Error as _, Serialize};

/// Checks `value`, which may contain `depth` nested arrays and maps.
pub(super) fn check(value: &impl Serialize, depth: usize) -> Result<(), Error> {
    let is_some = false;
    value.serialize(Check { depth, is_some })
}

/// A serializer without output.
#[derive(Clone, Copy)]
struct Check {
    /// The number of nesting levels that are left.
    depth: usize,
    /// Whether the value is directly inside a `Some`.
    is_some: bool,
}

impl Check {
    fn nested(self) -> Result<Self, Error> {
        let depth = self.depth.checked_sub(1).ok_or(Error::DepthLimitExceeded)?;
        let is_some = false;
        Ok(Self { depth, is_some })
    }

    /// MessagePack encodes `Some(x)` as `x`, and both `None` and `()` as nil.
    fn nil(self, name: &str) -> Result<(), Error> {
        if self.is_some {
            let message = format!("`Some({name})` would be decoded as `None`; use an enum instead");
            return Err(Error::custom(message));
        }
        Ok(())
    }
}

macro_rules! accept {
    ($($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<(), Error> {
            Ok(())
        }
    )*};
}

impl ser::Serializer for Check {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    accept! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i128(i128) serialize_u128(u128) serialize_f32(f32) serialize_f64(f64)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_unit_variant(&'static str, u32, &'static str)
    }

    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.nil("None")
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.nil("()")
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        let is_some = true;
        value.serialize(Self { is_some, ..self })
    }

    /// A unit struct is an empty array.
    fn serialize_unit_struct(self, _: &str) -> Result<(), Error> {
        self.nested().map(drop)
    }

    fn serialize_newtype_struct<T>(self, _: &str, value: &T) -> Result<(), Error>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T>(self, _: &str, _: u32, _: &str, value: &T) -> Result<(), Error>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self.nested()?)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        self.nested()
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        self.nested()
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self, Error> {
        self.nested()
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, _: &str, _: usize) -> Result<Self, Error> {
        self.nested()?.nested()
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        self.nested()
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Self, Error> {
        self.nested()
    }

    fn serialize_struct_variant(self, _: &str, _: u32, _: &str, _: usize) -> Result<Self, Error> {
        self.nested()?.nested()
    }
}

macro_rules! check_elements {
    ($($compound:ident { $($method:ident($($key:ty)?))* })*) => {$(
        impl ser::$compound for Check {
            type Ok = ();
            type Error = Error;

            $(fn $method<T>(&mut self, $(_: $key,)? value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                value.serialize(*self)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

check_elements! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(&'static str) }
    SerializeStructVariant { serialize_field(&'static str) }
}
