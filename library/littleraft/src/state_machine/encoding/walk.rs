//! The serializer, which reduces serde's data model to that of MessagePack for a [`Sink`].
//!
//! A struct is a map with the names of its fields, and a variant with data is a map with one key.
//! `Some` and newtypes are transparent. The serializer is human-readable, because serde decodes
//! [buffered](super::buffered) values in that mode, so the compact form of a type such as
//! `SocketAddr` would not round-trip.

use std::any::type_name;
use std::io;
use std::mem::{self, ManuallyDrop};

use serde::de::value::Error;
use serde::ser::{self, Serialize, SerializeMap};

use super::path::{ELEMENT, KEY, POSITIONS, Path, locate};

/// The name of the newtype around a type and bytes, with which other crates write an extension.
pub(super) const EXTENSION: &str = "_ExtStruct";
/// The name with which a `RawValue` is written as a struct, and read as a newtype.
pub(super) const RAW_JSON: &str = "$serde_json::private::RawValue";

/// A value that contains no others.
#[derive(Clone, Copy)]
pub(super) enum Leaf<'a> {
    /// `None` or `()`, inside this number of `Some`s.
    Nil(u8),
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    F32(f32),
    F64(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
}

/// A value that contains others. A struct with flattened fields is a `Map` of unknown length.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Group {
    Array,
    /// An array whose type keeps the order that its user has chosen.
    List,
    Map,
    /// A map whose type keeps the order that its user has chosen.
    OrderedMap,
    Struct,
    RawJson,
    Tuple,
    Extension,
}

impl Group {
    pub(super) fn has_keys(self) -> bool {
        matches!(self, Self::Map | Self::OrderedMap | Self::Struct | Self::RawJson)
    }
}

/// Receives the parts of a value in order.
pub(super) trait Sink {
    /// The state of a group that has not ended.
    type Open: Default;

    /// Receives what MessagePack omits: the name of a method of serde, a type or a position.
    fn kind(&mut self, _: &'static str) {}
    fn leaf(&mut self, leaf: Leaf<'_>, path: &Path) -> Result<(), Error>;
    fn open(&mut self, _: Group, _: Option<usize>, _: &mut Path) -> Result<Self::Open, Error> {
        Ok(Self::Open::default())
    }
    fn end_key(&mut self, _: &mut Self::Open) {}
    fn end_value(&mut self, _: &mut Self::Open) {}
    fn skip_field(&mut self, _: &mut Self::Open, _: &'static str) {}
    fn close(&mut self, _: Self::Open, _: &Path) -> Result<(), Error> {
        Ok(())
    }
    /// Returns whether a `Vec<u8>` of this length goes to [`pack`](Self::pack) as a whole.
    fn packs(&self, _length: usize) -> bool {
        false
    }
    fn pack(&mut self, _: impl Iterator<Item = u8>) {}
}

/// Passes `value` to `sink`, and returns the sink.
#[inline]
pub(super) fn walk<S: Sink>(value: &impl Serialize, sink: S, depth_max: usize) -> io::Result<S> {
    let mut walker = Walker::new(sink, depth_max);
    value.serialize(&mut walker).map_err(|error| locate(walker.path.labels(), error))?;
    Ok(walker.sink)
}

struct Walker<S> {
    sink: S,
    path: Path,
    /// The number of `Some`s around the current value.
    somes: u8,
    is_extension: bool,
}

impl<S: Sink> Walker<S> {
    #[inline]
    fn new(sink: S, depth_max: usize) -> Self {
        Self { sink, path: Path::new(depth_max), somes: 0, is_extension: false }
    }

    #[inline]
    fn begin(&mut self, label: &'static str) {
        self.somes = 0;
        self.path.set(label);
    }

    #[inline]
    fn open(&mut self, group: Group, length: Option<usize>) -> Result<Parts<'_, S>, Error> {
        self.path.enter()?;
        let open = self.sink.open(group, length, &mut self.path)?;
        Ok(Parts { walker: self, open, variant: None, count: 0 })
    }

    /// Begins the map with one key that encloses the fields of a variant, and then the fields.
    #[inline]
    fn open_variant(
        &mut self,
        name: &'static str,
        group: Group,
        length: usize,
    ) -> Result<Parts<'_, S>, Error> {
        let mut variant = self.open(Group::Map, Some(1))?;
        variant.name(name)?;
        Ok(Parts { variant: Some(variant.open), ..variant.walker.open(group, Some(length))? })
    }

    #[inline]
    fn close(&mut self, open: S::Open) -> Result<(), Error> {
        self.sink.close(open, &self.path)?;
        self.path.leave();
        Ok(())
    }
}

/// Returns whether `C` refers to one of these types. Serde passes a `Vec` and a `HashSet` to the
/// same method, so only the name of the type distinguishes them.
macro_rules! is_one_of {
    ($type:ty, $($prefix:literal),*) => { $(type_name::<$type>().starts_with($prefix))||* };
}

/// Returns the value of an element of a `Vec<u8>`, whose type the compiler does not know.
#[inline]
fn to_byte(element: impl Serialize) -> u8 {
    // The path stays empty, and its destructor would prevent a vectorized copy.
    let mut walker = ManuallyDrop::new(Walker::new(0, 0));
    element.serialize(&mut *walker).map_or(0, |()| walker.sink)
}

impl Sink for u8 {
    type Open = ();

    #[inline]
    fn leaf(&mut self, leaf: Leaf<'_>, _: &Path) -> Result<(), Error> {
        if let Leaf::Unsigned(byte) = leaf {
            *self = byte as u8;
        }
        Ok(())
    }
}

/// Defines methods of the serializer, which first report their name and that of the type.
macro_rules! methods {
    ($this:ident -> $output:ty; $(
        $method:ident$(<$value:ident>)?($($arg:tt: $type:ty),*) $([$name:ident])? => $body:expr;
    )*) => {$(
        #[inline]
        fn $method$(<$value: Serialize + ?Sized>)?($this, $($arg: $type),*) -> $output {
            $this.sink.kind(stringify!($method));
            $($this.sink.kind($name);)?
            $body
        }
    )*};
}

macro_rules! leaves {
    ($this:ident; $($method:ident($($argument:tt: $type:ty),*) => $leaf:expr;)*) => {
        methods! { $this -> Result<(), Error>;
            $($method($($argument: $type),*) => $this.sink.leaf($leaf, &$this.path);)*
        }
    };
}

impl<'a, S: Sink> ser::Serializer for &'a mut Walker<S> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Parts<'a, S>;
    type SerializeTuple = Parts<'a, S>;
    type SerializeTupleStruct = Parts<'a, S>;
    type SerializeTupleVariant = Parts<'a, S>;
    type SerializeMap = Parts<'a, S>;
    type SerializeStruct = Parts<'a, S>;
    type SerializeStructVariant = Parts<'a, S>;

    leaves! { self;
        serialize_bool(value: bool) => Leaf::Bool(value);
        serialize_i8(value: i8) => Leaf::Signed(value.into());
        serialize_i16(value: i16) => Leaf::Signed(value.into());
        serialize_i32(value: i32) => Leaf::Signed(value.into());
        serialize_i64(value: i64) => Leaf::Signed(value);
        serialize_i128(value: i128) => Leaf::Bytes(&value.to_be_bytes());
        serialize_u8(value: u8) => Leaf::Unsigned(value.into());
        serialize_u16(value: u16) => Leaf::Unsigned(value.into());
        serialize_u32(value: u32) => Leaf::Unsigned(value.into());
        serialize_u64(value: u64) => Leaf::Unsigned(value);
        serialize_u128(value: u128) => Leaf::Bytes(&value.to_be_bytes());
        serialize_f32(value: f32) => Leaf::F32(value);
        serialize_f64(value: f64) => Leaf::F64(value);
        serialize_char(value: char) => Leaf::Text(value.encode_utf8(&mut [0; 4]));
        serialize_str(value: &str) => Leaf::Text(value);
        serialize_bytes(value: &[u8]) => Leaf::Bytes(value);
        serialize_none() => Leaf::Nil(self.somes);
        serialize_unit() => Leaf::Nil(self.somes);
    }

    methods! { self -> Result<(), Error>;
        serialize_some<T>(value: &T) => {
            self.path.wrap()?;
            self.somes += 1;
            value.serialize(self)
        };
        serialize_newtype_struct<T>(name: &'static str, value: &T) [name] => {
            self.path.wrap()?;
            self.is_extension = name == EXTENSION;
            value.serialize(self)
        };
        serialize_unit_struct(name: &'static str) [name] => self.open(Group::Tuple, Some(0))?.end();
        serialize_unit_variant(name: &'static str, _: u32, variant: &'static str) [name] =>
            self.sink.leaf(Leaf::Text(variant), &self.path);
        serialize_newtype_variant<T>(name: &'static str, _: u32, variant: &'static str, value: &T)
            [name] => {
            let mut map = self.open(Group::Map, Some(1))?;
            map.field(variant, value)?;
            map.end()
        };
    }

    methods! { self -> Result<Parts<'a, S>, Error>;
        serialize_seq(length: Option<usize>) => self.open(Group::Array, length);
        serialize_map(length: Option<usize>) => self.open(Group::Map, length);
        serialize_tuple(length: usize) => if mem::take(&mut self.is_extension) {
            self.open(Group::Extension, None)
        } else {
            self.open(Group::Tuple, Some(length))
        };
        serialize_tuple_struct(name: &'static str, length: usize) [name] =>
            self.open(Group::Tuple, Some(length));
        serialize_struct(name: &'static str, length: usize) [name] =>
            self.open(if name == RAW_JSON { Group::RawJson } else { Group::Struct }, Some(length));
        serialize_tuple_variant(name: &'static str, _: u32, variant: &'static str, length: usize)
            [name] => self.open_variant(variant, Group::Tuple, length);
        serialize_struct_variant(name: &'static str, _: u32, variant: &'static str, length: usize)
            [name] => self.open_variant(variant, Group::Struct, length);
    }

    fn collect_seq<C: IntoIterator<Item: Serialize>>(self, items: C) -> Result<(), Error> {
        self.sink.kind(type_name::<C>());
        let mut items = items.into_iter();
        if is_one_of!(C, "&alloc::vec::Vec<u8>", "&[u8]") {
            self.path.enter()?;
            self.path.leave();
            if self.sink.packs(exact_length(&items).unwrap_or(0)) {
                self.sink.pack(items.map(to_byte));
                return Ok(());
            }
        }
        let is_ordered = is_one_of!(
            C,
            "&alloc::vec::Vec<",
            "&[",
            "&alloc::collections::vec_deque::VecDeque<",
            "&alloc::collections::linked_list::LinkedList<",
            "&indexmap::set::IndexSet<"
        );
        let group = if is_ordered { Group::List } else { Group::Array };
        let mut array = self.open(group, exact_length(&items))?;
        items.try_for_each(|item| array.serialize_value(&item))?;
        array.end()
    }

    fn collect_map<K: Serialize, V: Serialize, C>(self, entries: C) -> Result<(), Error>
    where
        C: IntoIterator<Item = (K, V)>,
    {
        self.sink.kind(type_name::<C>());
        let mut entries = entries.into_iter();
        let is_ordered = is_one_of!(C, "&indexmap::map::IndexMap<");
        let group = if is_ordered { Group::OrderedMap } else { Group::Map };
        let mut map = self.open(group, exact_length(&entries))?;
        entries.try_for_each(|(key, value)| map.serialize_entry(&key, &value))?;
        map.end()
    }
}

fn exact_length(items: &impl Iterator) -> Option<usize> {
    let (min, max) = items.size_hint();
    max.filter(|max| *max == min)
}

/// The serializer of the contents of a group.
struct Parts<'a, S: Sink> {
    walker: &'a mut Walker<S>,
    open: S::Open,
    /// The map of the variant that encloses the group.
    variant: Option<S::Open>,
    count: usize,
}

impl<S: Sink> Parts<'_, S> {
    #[inline(always)]
    fn name(&mut self, name: &'static str) -> Result<(), Error> {
        self.walker.begin(name);
        self.walker.sink.kind(name);
        self.walker.sink.leaf(Leaf::Text(name), &self.walker.path)?;
        self.walker.sink.end_key(&mut self.open);
        Ok(())
    }

    #[inline]
    fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(&mut *self.walker)?;
        self.walker.sink.end_value(&mut self.open);
        Ok(())
    }

    #[inline(always)]
    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
        self.name(name)?;
        self.value(value)
    }

    #[inline]
    fn tuple_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let label = POSITIONS.get(self.count).unwrap_or(&ELEMENT);
        self.count += 1;
        self.walker.begin(label);
        self.walker.sink.kind(label);
        self.value(value)
    }
}

impl<S: Sink> SerializeMap for Parts<'_, S> {
    type Ok = ();
    type Error = Error;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.walker.begin(KEY);
        key.serialize(&mut *self.walker)?;
        self.walker.sink.end_key(&mut self.open);
        Ok(())
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.walker.begin(ELEMENT);
        self.value(value)
    }

    #[inline]
    fn end(self) -> Result<(), Error> {
        self.walker.close(self.open)?;
        let Some(mut variant) = self.variant else { return Ok(()) };
        self.walker.sink.end_value(&mut variant);
        self.walker.close(variant)
    }
}

macro_rules! forward_parts {
    ($($trait:ident::$method:ident($($name:ident)?) => $target:ident;)*) => {$(
        impl<S: Sink> ser::$trait for Parts<'_, S> {
            type Ok = ();
            type Error = Error;

            #[inline(always)]
            fn $method<T>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                self.$target($($name,)? value)
            }

            $(fn skip_field(&mut self, $name: &'static str) -> Result<(), Error> {
                self.walker.sink.skip_field(&mut self.open, $name);
                Ok(())
            })?

            #[inline]
            fn end(self) -> Result<(), Error> {
                SerializeMap::end(self)
            }
        }
    )*};
}

forward_parts! {
    SerializeSeq::serialize_element() => serialize_value;
    SerializeTuple::serialize_element() => tuple_field;
    SerializeTupleStruct::serialize_field() => tuple_field;
    SerializeTupleVariant::serialize_field() => tuple_field;
    SerializeStruct::serialize_field(name) => field;
    SerializeStructVariant::serialize_field(name) => field;
}
