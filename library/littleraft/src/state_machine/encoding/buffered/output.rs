//! Counts the shapes that a value has in MessagePack, without producing bytes.

use std::borrow::Cow;
use std::fmt::{Display, Error};

use serde::ser::{self, Serialize};

use super::shape::Shape;
use super::tally::{Path, Place, Tally};

/// Counts the maps of `value` that are at a place in `tally`.
pub(super) fn count(value: &impl Serialize, tally: &mut Tally) -> Result<(), Error> {
    let position = Position { path: Path::ROOT, buffered_path: Path::ROOT, depth: 0 };
    value.serialize(Output { tally, position, needs_text: false }).map(drop)
}

/// The serializer of one value.
struct Output<'a> {
    tally: &'a mut Tally,
    position: Position,
    /// Whether the value is a key or a tag. Other strings are not copied.
    needs_text: bool,
}

#[derive(Clone, Copy)]
struct Position {
    path: Path,
    /// The last prefix of `path` at which the input had a buffered map.
    buffered_path: Path,
    depth: usize,
}

/// What the enclosing map records about a key or a value.
enum Encoded {
    Nil,
    Text(String),
    Other,
}

impl<'a> Output<'a> {
    fn begin_map(self, is_struct: bool) -> Map<'a> {
        let Position { path, buffered_path, depth } = self.position;
        let places = [path, buffered_path].map(|path| Place { path, depth });
        let place = places.into_iter().find(|place| self.tally.get(*place).is_some());
        let buffered_path = place.map_or(buffered_path, |place| place.path);
        Map {
            tally: self.tally,
            inner: Position { path, buffered_path, depth: depth + 1 },
            place,
            is_struct,
            shape: Shape::default(),
            skipped: Vec::new(),
        }
    }

    /// Counts the map with one key that encloses the fields of a variant, and returns their
    /// serializer.
    fn begin_variant(self, variant: &'static str) -> Self {
        let mut map = self.begin_map(false);
        map.push_name(variant);
        let position = Position { path: map.inner.path.join(variant), ..map.inner };
        Self { tally: map.finish(), position, needs_text: false }
    }

    fn element(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let output = Output { tally: self.tally, position: self.position, needs_text: false };
        value.serialize(output).map(drop)
    }
}

macro_rules! ignore {
    ($($method:ident($argument:ty))*) => {$(
        fn $method(self, _: $argument) -> Result<Encoded, Error> {
            Ok(Encoded::Other)
        }
    )*};
}

impl<'a> ser::Serializer for Output<'a> {
    type Ok = Encoded;
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Map<'a>;
    type SerializeStruct = Map<'a>;
    type SerializeStructVariant = Map<'a>;

    ignore! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i128(i128) serialize_u128(u128) serialize_f32(f32) serialize_f64(f64)
        serialize_bool(bool) serialize_bytes(&[u8]) serialize_unit_struct(&'static str)
    }

    fn collect_str<T: Display + ?Sized>(self, text: &T) -> Result<Encoded, Error> {
        Ok(if self.needs_text { Encoded::Text(text.to_string()) } else { Encoded::Other })
    }

    fn serialize_str(self, text: &str) -> Result<Encoded, Error> {
        self.collect_str(text)
    }

    fn serialize_char(self, character: char) -> Result<Encoded, Error> {
        self.collect_str(&character)
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result<Encoded, Error> {
        self.collect_str(variant)
    }

    fn serialize_none(self) -> Result<Encoded, Error> {
        Ok(Encoded::Nil)
    }

    fn serialize_unit(self) -> Result<Encoded, Error> {
        Ok(Encoded::Nil)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Encoded, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T>(self, _: &str, value: &T) -> Result<Encoded, Error>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<Encoded, Error> {
        let mut map = self.begin_map(false);
        map.field(variant, value)?;
        ser::SerializeMap::end(map)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Error> {
        Ok(self.begin_variant(variant))
    }

    /// A struct with flattened fields is a map of unknown length.
    fn serialize_map(self, length: Option<usize>) -> Result<Map<'a>, Error> {
        Ok(self.begin_map(length.is_none()))
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Map<'a>, Error> {
        Ok(self.begin_map(true))
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Map<'a>, Error> {
        Ok(self.begin_variant(variant).begin_map(true))
    }
}

macro_rules! count_elements {
    ($($compound:ident::$method:ident)*) => {$(
        impl ser::$compound for Output<'_> {
            type Ok = Encoded;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.element(value)
            }

            fn end(self) -> Result<Encoded, Error> {
                Ok(Encoded::Other)
            }
        }
    )*};
}

count_elements! {
    SerializeSeq::serialize_element
    SerializeTuple::serialize_element
    SerializeTupleStruct::serialize_field
    SerializeTupleVariant::serialize_field
}

/// The serializer of the entries of a map or struct.
struct Map<'a> {
    tally: &'a mut Tally,
    /// The position of the keys and values.
    inner: Position,
    /// The place of the map, or `None` if it is not counted.
    place: Option<Place>,
    is_struct: bool,
    shape: Shape,
    skipped: Vec<&'static str>,
}

impl<'a> Map<'a> {
    fn field(
        &mut self,
        name: &'static str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<(), Error> {
        self.push_name(name);
        self.value(value, Position { path: self.inner.path.join(name), ..self.inner })
    }

    fn push_name(&mut self, name: impl Into<Cow<'static, str>>) {
        if self.place.is_some() {
            self.shape.push(name.into());
        }
    }

    fn value(
        &mut self,
        value: &(impl Serialize + ?Sized),
        position: Position,
    ) -> Result<(), Error> {
        let needs_text = self.is_at_tag();
        match value.serialize(Output { tally: self.tally, position, needs_text })? {
            Encoded::Nil => self.shape.set_nil(),
            Encoded::Text(variant) => self.shape.variant = Some(variant),
            Encoded::Other => {}
        }
        Ok(())
    }

    fn is_at_tag(&mut self) -> bool {
        let tag = self.place.and_then(|place| self.tally.get(place)?.tag.as_deref());
        tag.is_some() && tag == self.shape.last_name()
    }

    fn finish(self) -> &'a mut Tally {
        match self.place.and_then(|place| self.tally.get(place)) {
            Some(shapes) if self.is_struct => shapes.count_encoded_struct(self.shape, self.skipped),
            Some(shapes) => shapes.count_encoded_collection(self.shape),
            None => {}
        }
        self.tally
    }
}

impl ser::SerializeMap for Map<'_> {
    type Ok = Encoded;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        let needs_text = self.place.is_some();
        let output = Output { tally: self.tally, position: self.inner, needs_text };
        if let Encoded::Text(name) = key.serialize(output)? {
            self.push_name(name);
        }
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.value(value, self.inner)
    }

    fn end(self) -> Result<Encoded, Error> {
        self.finish();
        Ok(Encoded::Other)
    }
}

macro_rules! count_fields {
    ($($compound:ident)*) => {$(
        impl ser::$compound for Map<'_> {
            type Ok = Encoded;
            type Error = Error;

            fn serialize_field<T>(&mut self, name: &'static str, value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                self.field(name, value)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Error> {
                if self.place.is_some() {
                    self.skipped.push(name);
                }
                Ok(())
            }

            fn end(self) -> Result<Encoded, Error> {
                ser::SerializeMap::end(self)
            }
        }
    )*};
}

count_fields! { SerializeStruct SerializeStructVariant }
