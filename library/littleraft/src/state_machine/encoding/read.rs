//! The deserializer. It rejects unknown fields at any depth, as if every type had
//! `#[serde(deny_unknown_fields)]`, because this replica would diverge from those that know them.

use std::{io, mem};

use rmp::Marker::{self, *};
use serde::Serialize;
use serde::de::value::{Error, SeqDeserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess,
    Visitor,
};

use super::buffered::{Census, Field, Fields};
use super::input::Input;
use super::path::{ELEMENT, KEY, POSITIONS, Path, locate};
use super::walk::{EXTENSION, RAW_JSON};
use super::write::{PACKED, SOME};

pub(super) struct Reader<'a> {
    input: Input<'a>,
    path: Path,
    census: Census,
    /// The names of the fields or variants that the next identifier may have.
    names: &'static [&'static str],
    /// The last key or tag that was not one of `names`, or that serde buffers.
    name: String,
    /// Whether the value that was read last has set `name`.
    has_name: bool,
    /// Whether a type has accepted any kind of value, as an `untagged` enum does.
    pub(super) has_accepted_any: bool,
}

/// What a type has requested, where that matters.
#[derive(Clone, Copy)]
enum Hint {
    /// Any value, which serde may buffer.
    Any,
    /// A sequence or a struct, whose first elements have these labels.
    Parts(&'static [&'static str]),
    Other,
}

impl<'a> Reader<'a> {
    #[inline]
    pub(super) fn new(input: Input<'a>, depth_max: usize) -> Self {
        let (path, census, name) = (Path::new(depth_max), Census::default(), String::new());
        Self { input, path, census, names: &[], name, has_name: false, has_accepted_any: false }
    }

    /// Decodes a value, and fails if `T` would ignore one of its fields.
    #[inline]
    pub(super) fn read<T: Serialize + DeserializeOwned>(&mut self) -> io::Result<T> {
        let value =
            T::deserialize(&mut *self).map_err(|error| locate(self.path.labels(), error))?;
        self.census.check(&value, self.path.depth_max).map(|()| value)
    }

    fn value<'de, V: Visitor<'de>>(&mut self, hint: Hint, visitor: V) -> Result<V::Value, Error> {
        match (self.input.peek_marker()?, hint) {
            (marker @ (FixStr(_) | Str8 | Str16 | Str32), _) => {
                let text = str::from_utf8(self.input.contents(marker)?).map_err(Error::custom)?;
                if matches!(hint, Hint::Any) && self.path.labels().last() == Some(&KEY) {
                    text.clone_into(&mut self.name);
                    self.has_name = true;
                }
                visitor.visit_str(text)
            }
            (marker @ (Bin8 | Bin16 | Bin32), Hint::Parts(_)) => {
                visitor.visit_seq(numbers(self.input.contents(marker)?))
            }
            (marker @ (Bin8 | Bin16 | Bin32), _) => {
                visitor.visit_bytes(self.input.contents(marker)?)
            }
            (marker @ (FixArray(_) | Array16 | Array32), _) => {
                self.group(marker, hint, |parts| visitor.visit_seq(parts))
            }
            (marker @ (FixMap(_) | Map16 | Map32), _) => {
                self.group(marker, hint, |parts| visitor.visit_map(parts))
            }
            (
                marker @ (Ext8 | Ext16 | Ext32 | FixExt1 | FixExt2 | FixExt4 | FixExt8 | FixExt16),
                _,
            ) => self.extension(marker, visitor),
            _ => self.scalar(visitor),
        }
    }

    #[inline]
    fn scalar<'de, V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        let input = &mut self.input;
        match Marker::from_u8(u8::from_be_bytes(input.array()?)) {
            Null => visitor.visit_unit(),
            marker @ (True | False) => visitor.visit_bool(marker == True),
            FixPos(number) => visitor.visit_u8(number),
            FixNeg(number) => visitor.visit_i8(number),
            U8 => visitor.visit_u8(u8::from_be_bytes(input.array()?)),
            U16 => visitor.visit_u16(u16::from_be_bytes(input.array()?)),
            U32 => visitor.visit_u32(u32::from_be_bytes(input.array()?)),
            U64 => visitor.visit_u64(u64::from_be_bytes(input.array()?)),
            I8 => visitor.visit_i8(i8::from_be_bytes(input.array()?)),
            I16 => visitor.visit_i16(i16::from_be_bytes(input.array()?)),
            I32 => visitor.visit_i32(i32::from_be_bytes(input.array()?)),
            I64 => visitor.visit_i64(i64::from_be_bytes(input.array()?)),
            F32 => visitor.visit_f32(f32::from_be_bytes(input.array()?)),
            F64 => visitor.visit_f64(f64::from_be_bytes(input.array()?)),
            marker => Err(Error::custom(format_args!(
                "expected {}, found {marker:?}",
                &visitor as &dyn de::Expected
            ))),
        }
    }

    /// Passes an array or a map to `visit`, which must consume it.
    #[inline]
    fn group<T>(
        &mut self,
        marker: Marker,
        hint: Hint,
        visit: impl FnOnce(&mut Parts<'_, 'a>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let length = self.input.length(marker)?;
        self.path.enter()?;
        if let Hint::Any = hint {
            self.path.mark_buffered();
        }
        let names = if let Hint::Parts(names) = hint { names } else { &[] };
        let mut parts = Parts { reader: self, length, count: 0, names, fields: None };
        let value = visit(&mut parts)?;
        if parts.count < length {
            return Err(Error::invalid_length(length, &"fewer elements"));
        }
        if let Some(fields) = parts.fields {
            self.census.count_decoded(&self.path, *fields);
        }
        self.path.leave();
        Ok(value)
    }

    fn extension<'de, V: Visitor<'de>>(
        &mut self,
        marker: Marker,
        visitor: V,
    ) -> Result<V::Value, Error> {
        // The length does not include the type.
        let length = self.input.length(marker)?.saturating_add(1);
        if length > SOME.len() && self.input.peek(SOME.len())?.starts_with(SOME) {
            self.input.take(SOME.len())?;
            self.path.wrap()?;
            return visitor.visit_some(self);
        }
        let bytes = self.input.take(length)?;
        if let Some(packed) = bytes.strip_prefix(PACKED) {
            return visitor.visit_seq(numbers(packed));
        }
        // An application's extension is a pair of its type and its bytes.
        let header = [FixArray(2).to_u8(), I8.to_u8(), bytes[0], Bin32.to_u8()];
        let pair = [&header, &(length as u32 - 1).to_be_bytes(), &bytes[1..]].concat();
        visitor.visit_newtype_struct(&mut Reader::new(Input::new(&pair, None), 1))
    }

    /// Consumes the next value if it is nil, or `marker`.
    #[inline]
    fn skip_nil_or(&mut self, marker: Marker) -> Result<bool, Error> {
        let is_found = [Null, marker].contains(&self.input.peek_marker()?);
        self.input.take(is_found.into()).map(|_| is_found)
    }

    /// Reads a 128-bit integer if it has that size, and any other value as usual.
    fn wide<'de, V: Visitor<'de>>(
        &mut self,
        visitor: V,
        visit: impl FnOnce(V, u128) -> Result<V::Value, Error>,
    ) -> Result<V::Value, Error> {
        if !self.input.peek(2)?.starts_with(&[Bin8.to_u8(), 16]) {
            return self.scalar(visitor);
        }
        self.input.take(2)?;
        visit(visitor, u128::from_be_bytes(self.input.array()?))
    }
}

fn numbers(bytes: &[u8]) -> impl for<'de> SeqAccess<'de, Error = Error> {
    SeqDeserializer::new(bytes.iter().copied())
}

macro_rules! forward {
    ($this:ident, $visitor:ident; $(
        $($method:ident($($name:tt: $type:ty),*))* => $call:expr;
    )*) => {$($(
        #[inline]
        fn $method<V>($this, $($name: $type,)* $visitor: V) -> Result<V::Value, Error>
        where
            V: Visitor<'de>,
        {
            $call
        }
    )*)*};
}

impl<'de> Deserializer<'de> for &mut Reader<'_> {
    type Error = Error;

    forward! { self, visitor;
        deserialize_bool() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() =>
            self.scalar(visitor);
        deserialize_i128() => self.wide(visitor, |visitor, bits| visitor.visit_i128(bits as i128));
        deserialize_u128() => self.wide(visitor, V::visit_u128);
        deserialize_char() deserialize_str() deserialize_string() deserialize_bytes()
        deserialize_byte_buf() deserialize_unit() deserialize_map() =>
            self.value(Hint::Other, visitor);
        deserialize_seq() => self.value(Hint::Parts(&[]), visitor);
        deserialize_tuple(_: usize) deserialize_tuple_struct(_: &str, _: usize) =>
            self.value(Hint::Parts(POSITIONS), visitor);
        deserialize_struct(_: &str, fields: &'static [&'static str]) =>
            self.value(Hint::Parts(fields), visitor);
    }

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.has_accepted_any = true;
        self.value(Hint::Any, visitor)
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.skip_nil_or(Null)? {
            return visitor.visit_none();
        }
        if let [0xc7, _, rest @ ..] = self.input.peek(2 + SOME.len())?
            && rest.starts_with(SOME)
        {
            self.input.take(2 + SOME.len())?;
        }
        self.path.wrap()?;
        visitor.visit_some(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.skip_nil_or(FixArray(0))? {
            visitor.visit_unit()
        } else {
            self.deserialize_unit(visitor)
        }
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.path.wrap()?;
        if [EXTENSION, RAW_JSON].contains(&name) {
            self.deserialize_unit(visitor)
        } else {
            visitor.visit_newtype_struct(self)
        }
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.names = variants;
        if self.input.peek_marker()? != FixMap(1) {
            return visitor.visit_enum(Variant { reader: self, has_data: false });
        }
        self.group(FixMap(1), Hint::Other, |map| {
            map.count = 1;
            visitor.visit_enum(Variant { reader: map.reader, has_data: true })
        })
    }

    /// Finding an expected name is faster than checking that it is UTF-8.
    #[inline]
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let marker @ (FixStr(_) | Str8 | Str16 | Str32) = self.input.peek_marker()? else {
            return self.scalar(visitor);
        };
        let bytes = self.input.contents(marker)?;
        let expected = mem::take(&mut self.names).iter().find(|name| name.as_bytes() == bytes);
        let name = match expected {
            Some(name) => *name,
            None => str::from_utf8(bytes).map_err(Error::custom)?,
        };
        self.path.set(expected.unwrap_or(&ELEMENT));
        self.has_name = expected.is_none() || self.path.buffered().is_some();
        self.name.clear();
        if self.has_name {
            self.name.push_str(name);
        }
        visitor.visit_str(name)
    }

    /// A derived `Deserialize` skips the value of an unknown field with this method.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        let label = self.path.labels().last().filter(|_| self.name.is_empty());
        Err(Error::custom(format_args!("unknown field `{}`", label.unwrap_or(&&*self.name))))
    }
}

/// The contents of an array or a map.
struct Parts<'r, 'a> {
    reader: &'r mut Reader<'a>,
    length: usize,
    count: usize,
    names: &'static [&'static str],
    /// The keys that were read so far, if serde buffers this map.
    fields: Option<Box<Fields>>,
}

impl Parts<'_, '_> {
    #[inline(always)]
    fn next<'de, S: DeserializeSeed<'de>>(
        &mut self,
        label: &'static str,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.count == self.length {
            self.reader.path.set(ELEMENT);
            return Ok(None);
        }
        self.count += 1;
        self.reader.path.set(label);
        seed.deserialize(&mut *self.reader).map(Some)
    }

    /// Records the key of a buffered map, whose value is next.
    #[cold]
    fn add_field(&mut self) -> Result<(), Error> {
        let Reader { input, path, name, .. } = &mut *self.reader;
        path.mark_buffered();
        let field = match input.peek_marker()? {
            Null => Field::Omitted,
            False | FixPos(0) | FixStr(0) | FixArray(0) | FixMap(0) => Field::Empty,
            _ => Field::Present,
        };
        if Fields::is_counted(self.length) {
            self.fields.get_or_insert_default().list.push((name.clone(), field));
        }
        Ok(())
    }
}

impl<'de> SeqAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next(self.names.get(self.count).unwrap_or(&ELEMENT), seed)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.length - self.count)
    }
}

impl<'de> MapAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        (self.reader.names, self.reader.has_name) = (self.names, false);
        self.next(KEY, seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        if mem::take(&mut self.reader.has_name) {
            self.add_field()?;
        }
        if self.names.is_empty() {
            self.reader.path.set(ELEMENT);
        }
        let value = seed.deserialize(&mut *self.reader)?;
        // A value that is an identifier is the tag of an enum.
        if let (Some(fields), true) = (&mut self.fields, self.reader.has_name) {
            fields.variant.clone_from(&self.reader.name);
        }
        Ok(value)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.length - self.count)
    }
}

/// A variant, which is either its name, or a map from its name to its data.
struct Variant<'r, 'a> {
    reader: &'r mut Reader<'a>,
    has_data: bool,
}

impl<'r, 'a> Variant<'r, 'a> {
    #[inline]
    fn data(self) -> Result<&'r mut Reader<'a>, Error> {
        let missing = || Error::invalid_type(de::Unexpected::UnitVariant, &"a variant with data");
        self.has_data.then_some(self.reader).ok_or_else(missing)
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, '_> {
    type Error = Error;
    type Variant = Self;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let name = seed.deserialize(&mut *self.reader)?;
        self.reader.has_name = false;
        Ok((name, self))
    }
}

/// A unit variant is equal to a variant without fields, so that it can gain an optional one.
impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    #[inline]
    fn unit_variant(self) -> Result<(), Error> {
        if self.has_data && !self.reader.skip_nil_or(FixMap(0))? {
            return Err(Error::custom("a unit variant has unknown data"));
        }
        Ok(())
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.data()?)
    }

    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.data()?.deserialize_tuple(length, visitor)
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(
        self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.has_data {
            return self.reader.deserialize_struct("", names, visitor);
        }
        visitor.visit_map(&mut Parts {
            reader: self.reader,
            length: 0,
            count: 0,
            names,
            fields: None,
        })
    }
}
