//! The deserializer. It rejects unknown fields at any depth, as if every type had
//! `#[serde(deny_unknown_fields)]`, because this replica would diverge from those that know them.

use std::{io, mem};

use rmp::Marker::{self, *};
use serde::de::value::{Error, U8Deserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess,
    Visitor,
};
use serde::{Deserialize, Serialize};

use super::buffered::{Census, FIELDS_MAX, Map};
use super::hash::hash_bytes;
use super::input::Input;
use super::path::{ELEMENT, KEY, POSITIONS, Path, locate};
use super::walk::{EXTENSION, RAW_JSON};
use super::write::{Format, PACKED, SOME};

pub(super) struct Reader<'a> {
    input: Input<'a>,
    path: Path,
    /// The format beyond which the input is rejected, because other members could not decode it.
    format: Format,
    census: Census,
    /// Whether an enclosing map is buffered, so that all maps are counted.
    is_counting: bool,
    /// The name of the struct whose first field is being read.
    struct_name: &'static str,
    /// The names of the fields or variants that the next identifier may have.
    names: &'static [&'static str],
    /// The position in `names` that it has if the fields are in order.
    likely_name: usize,
    /// The last key or identifier, unless it was one of `names` and is not counted.
    name: String,
    /// How the type has requested `name`, if that is the value that was read last.
    name_hint: Option<Hint>,
    /// Whether a type has accepted any kind of value, as an `untagged` enum does.
    pub(super) has_accepted_any: bool,
}

/// What a type has requested, where that matters.
#[derive(Clone, Copy, PartialEq)]
enum Hint {
    /// Any value, which serde may buffer.
    Any,
    /// A sequence or a struct, whose first elements have these labels.
    Parts(&'static [&'static str]),
    /// A map, which is a struct with flattened fields if its keys are identifiers.
    Map,
    Other,
}

impl<'a> Reader<'a> {
    #[inline]
    pub(super) fn new(input: Input<'a>, format: Format, depth_max: usize) -> Self {
        Self {
            input,
            path: Path::new(depth_max),
            format,
            census: Census::default(),
            is_counting: false,
            struct_name: "",
            names: &[],
            likely_name: 0,
            name: String::new(),
            name_hint: None,
            has_accepted_any: false,
        }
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
                if hint == Hint::Any && self.path.labels().last() == Some(&KEY) {
                    text.clone_into(&mut self.name);
                    self.name_hint = Some(hint);
                }
                visitor.visit_str(text)
            }
            (marker @ (Bin8 | Bin16 | Bin32), Hint::Parts(_)) => {
                numbers(self.input.contents(marker)?, visitor)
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
        let was_counting = self.is_counting;
        let map = (was_counting && marker == FixMap(0)).then(Box::default);
        let mut parts = Parts { reader: self, hint, length, count: 0, map };
        let value = visit(&mut parts)?;
        if parts.count < length {
            return Err(Error::invalid_length(length, &"fewer elements"));
        }
        if let Some(map) = parts.map {
            self.census.count_decoded(&self.path, &map);
        }
        self.is_counting = was_counting;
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
            return numbers(packed, visitor);
        }
        // An application's extension is a pair of its type and its bytes.
        let header = [FixArray(2).to_u8(), I8.to_u8(), bytes[0], Bin32.to_u8()];
        let pair = [&header, &(length as u32 - 1).to_be_bytes(), &bytes[1..]].concat();
        visitor.visit_newtype_struct(&mut Reader::new(Input::new(&pair, None), self.format, 1))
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

/// Passes bytes to a sequence of numbers. Serde's own adapter is not inlined, and is slower.
fn numbers<'de, V: Visitor<'de>>(mut bytes: &[u8], visitor: V) -> Result<V::Value, Error> {
    let length = bytes.len();
    let value = visitor.visit_seq(Numbers(&mut bytes))?;
    if bytes.is_empty() { Ok(value) } else { Err(Error::invalid_length(length, &"fewer elements")) }
}

struct Numbers<'r, 'a>(&'r mut &'a [u8]);

impl<'de> SeqAccess<'de> for Numbers<'_, '_> {
    type Error = Error;

    #[inline(always)]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(byte) = self.0.split_off_first() else { return Ok(None) };
        seed.deserialize(U8Deserializer::new(*byte)).map(Some)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.0.len())
    }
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
        deserialize_byte_buf() deserialize_unit() => self.value(Hint::Other, visitor);
        deserialize_map() => self.value(Hint::Map, visitor);
        deserialize_seq() => self.value(Hint::Parts(&[]), visitor);
        deserialize_tuple(_: usize) deserialize_tuple_struct(_: &str, _: usize) =>
            self.value(Hint::Parts(POSITIONS), visitor);
        deserialize_struct(name: &'static str, fields: &'static [&'static str]) => {
            self.struct_name = name;
            self.value(Hint::Parts(fields), visitor)
        };
        deserialize_any() => {
            self.has_accepted_any = true;
            self.value(Hint::Any, visitor)
        };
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
        if let Some(name) = self.names.get(self.likely_name)
            && !self.is_counting
            && self.input.skip_name(name)
        {
            self.names = &[];
            self.path.set(name);
            self.name.clear();
            return visitor.visit_str(name);
        }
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
        self.name.clear();
        if expected.is_none() || self.is_counting {
            self.name.push_str(name);
            self.name_hint = Some(Hint::Other);
        }
        visitor.visit_str(name)
    }

    /// A derived `Deserialize` skips an unknown field with this method, and the `tag` of a struct.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if let marker @ (FixStr(1..) | Str8) = self.input.peek_marker()?
            && self.input.contents(marker)? == self.struct_name.as_bytes()
        {
            self.format.require_0_5("a struct with a `tag`").map_err(Error::custom)?;
            return visitor.visit_unit();
        }
        let label = self.path.labels().last().filter(|_| self.name.is_empty());
        Err(Error::custom(format_args!("unknown field `{}`", label.unwrap_or(&&*self.name))))
    }
}

/// The contents of an array or a map.
struct Parts<'r, 'a> {
    reader: &'r mut Reader<'a>,
    hint: Hint,
    length: usize,
    count: usize,
    /// The keys that were read so far, if this map is counted.
    map: Option<Box<Map>>,
}

impl Parts<'_, '_> {
    #[inline]
    fn names(&self) -> &'static [&'static str] {
        if let Hint::Parts(names) = self.hint { names } else { &[] }
    }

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

    /// Decodes the value of a buffered map, and counts its key.
    #[inline(never)]
    fn counted_value<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let reader = &mut *self.reader;
        reader.is_counting = true;
        reader.path.mark_buffered();
        if self.length > FIELDS_MAX {
            return seed.deserialize(reader);
        }
        let map = self.map.get_or_insert_default();
        map.add(&reader.name, reader.input.peek_marker()? == Null);
        let key = hash_bytes(reader.name.as_bytes());
        let value = seed.deserialize(&mut *reader)?;
        // A value that is an identifier is the variant of an enum with a `tag`.
        if reader.name_hint.is_some() {
            map.tag = Some((key, hash_bytes(reader.name.as_bytes())));
        }
        Ok(value)
    }
}

impl<'de> SeqAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next(self.names().get(self.count).unwrap_or(&ELEMENT), seed)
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
        (self.reader.names, self.reader.name_hint) = (self.names(), None);
        self.reader.likely_name = self.count;
        if self.count > 0 {
            self.reader.struct_name = "";
        }
        self.next(KEY, seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        if self.names().is_empty() {
            self.reader.path.set(ELEMENT);
        }
        match self.reader.name_hint.take() {
            Some(key) if key == Hint::Any || self.hint == Hint::Map || self.reader.is_counting => {
                self.counted_value(seed)
            }
            _ => seed.deserialize(&mut *self.reader),
        }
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
        self.reader.name_hint = None;
        Ok((name, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    #[inline]
    fn unit_variant(self) -> Result<(), Error> {
        if self.has_data { <()>::deserialize(self.reader) } else { Ok(()) }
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
        self.data()?.deserialize_struct("", names, visitor)
    }
}
