//! Hashes a value through its `Serialize`, so that replicas can compare states and responses.
//!
//! Correct replicas iterate over a hash table in different orders, so the order of a map or a
//! sequence only counts if its type is known to keep one. No hash crate offers that for serde. Like
//! the encoding, the hash depends on the names of fields and variants, and not on the size of an
//! integer or on a wrapper such as `Some`.

use std::any::type_name;
use std::fmt::Error;

use serde::ser::{self, Serialize, SerializeMap};

use super::depth::Depth;

/// The nesting limit. Each level of the encoding may also have a variant.
const DEPTH_MAX: u16 = 512;

/// Returns the hash of a value, unless it cannot be serialized. It ignores the order of all maps
/// and sequences, because a response may list the keys of a hash table.
pub(crate) fn hash(value: &impl Serialize) -> Option<u64> {
    value.serialize(Hasher { depth: Depth::new(DEPTH_MAX), has_order: false }).ok()
}

/// Like [`hash`], but includes the order of the collections that [keep one](is_ordered).
pub(crate) fn ordered_hash(value: &impl Serialize) -> Option<u64> {
    value.serialize(Hasher { depth: Depth::new(DEPTH_MAX), has_order: true }).ok()
}

/// Returns whether `C` refers to a collection whose order its user chooses. Serde passes a `Vec`
/// and a `HashSet` to the same method, so only the name of the type distinguishes them.
#[inline]
fn is_ordered<C>() -> bool {
    let name = type_name::<C>();
    name.starts_with("&alloc::vec::Vec<")
        || name.starts_with("&[")
        || name.starts_with("&alloc::collections::vec_deque::VecDeque<")
        || name.starts_with("&alloc::collections::linked_list::LinkedList<")
        || name.starts_with("&indexmap::map::IndexMap<")
        || name.starts_with("&indexmap::set::IndexSet<")
}

/// Hashes an ordered pair, by folding a product in half. The constants keep small numbers and text
/// from producing a factor of zero.
#[inline]
pub(crate) fn mix(first: u64, second: u64) -> u64 {
    let product =
        u128::from(first ^ 0x9e37_79b9_7f4a_7c15) * u128::from(second ^ 0xbf58_476d_1ce4_e5b9);
    product as u64 ^ (product >> 64) as u64
}

#[inline]
fn hash_bytes(bytes: &[u8]) -> u64 {
    let (blocks, rest) = bytes.as_chunks();
    let mut last = [0; 16];
    last[..rest.len()].copy_from_slice(rest);
    let add = |hash: u64, block: &[u8; 16]| {
        let block = u128::from_le_bytes(*block);
        mix(block as u64, (block >> 64) as u64 ^ hash)
    };
    add(blocks.iter().fold(mix(bytes.len() as u64, 0), add), &last)
}

/// The hash of `None` and of `()`.
const NIL: u64 = 0xc0c0_c0c0_c0c0_c0c0;

/// A serializer whose output is a hash.
#[derive(Clone, Copy)]
struct Hasher {
    depth: Depth,
    /// Whether the order of an [ordered](is_ordered) collection counts.
    has_order: bool,
}

impl Hasher {
    #[inline]
    fn begin(self, variant: &str) -> Result<Elements, Error> {
        let nested = Self { depth: self.depth.nested().ok_or(Error)?, ..self };
        Ok(Elements { nested, sum: hash_bytes(variant.as_bytes()), key: 0 })
    }

    #[inline]
    fn wrapped(self) -> Result<Self, Error> {
        Ok(Self { depth: self.depth.wrapped().ok_or(Error)?, ..self })
    }
}

/// The serializer of a collection, which adds up the hashes of its keys and values.
struct Elements {
    nested: Hasher,
    sum: u64,
    /// The key or the position of the next value. It is zero if the order is ignored.
    key: u64,
}

impl Elements {
    fn add(&mut self, key: u64, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        self.key = key;
        // One product alone is almost linear, so that sums of small numbers would collide.
        let hash = mix(key, value.serialize(self.nested)?);
        self.sum = self.sum.wrapping_add(mix(hash, hash.rotate_left(32)));
        Ok(())
    }
}

macro_rules! hash_scalars {
    ($($method:ident($($argument:tt: $type:ty),*) => $hash:expr;)*) => {$(
        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<u64, Error> {
            Ok($hash)
        }
    )*};
}

macro_rules! begin_collections {
    ($($method:ident($($argument:tt: $type:ty),*) => $variant:expr;)*) => {$(
        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<Elements, Error> {
            self.begin($variant)
        }
    )*};
}

impl ser::Serializer for Hasher {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Elements;
    type SerializeTuple = Elements;
    type SerializeTupleStruct = Elements;
    type SerializeTupleVariant = Elements;
    type SerializeMap = Elements;
    type SerializeStruct = Elements;
    type SerializeStructVariant = Elements;

    hash_scalars! {
        serialize_bool(value: bool) => value.into();
        serialize_i8(value: i8) => value as u64;
        serialize_i16(value: i16) => value as u64;
        serialize_i32(value: i32) => value as u64;
        serialize_i64(value: i64) => value as u64;
        serialize_u8(value: u8) => value.into();
        serialize_u16(value: u16) => value.into();
        serialize_u32(value: u32) => value.into();
        serialize_u64(value: u64) => value;
        serialize_i128(value: i128) => hash_bytes(&value.to_le_bytes());
        serialize_u128(value: u128) => hash_bytes(&value.to_le_bytes());
        serialize_f32(value: f32) => hash_float(value.into());
        serialize_f64(value: f64) => hash_float(value);
        serialize_char(value: char) => hash_bytes(value.encode_utf8(&mut [0; 4]).as_bytes());
        serialize_str(value: &str) => hash_bytes(value.as_bytes());
        serialize_bytes(value: &[u8]) => hash_bytes(value);
        serialize_none() => NIL;
        serialize_unit() => NIL;
        serialize_unit_struct(_: &str) => NIL;
        serialize_unit_variant(_: &str, _: u32, variant: &str) => hash_bytes(variant.as_bytes());
    }

    begin_collections! {
        serialize_seq(_: Option<usize>) => "";
        serialize_map(_: Option<usize>) => "";
        serialize_tuple(_: usize) => "";
        serialize_tuple_struct(_: &str, _: usize) => "";
        serialize_struct(_: &str, _: usize) => "";
        serialize_tuple_variant(_: &str, _: u32, variant: &str, _: usize) => variant;
        serialize_struct_variant(_: &str, _: u32, variant: &str, _: usize) => variant;
    }

    fn collect_seq<C: IntoIterator<Item: Serialize>>(self, items: C) -> Result<u64, Error> {
        let step = u64::from(self.has_order && is_ordered::<C>());
        let mut elements = self.begin("")?;
        items.into_iter().try_for_each(|item| elements.add(elements.key + step, &item))?;
        Ok(elements.sum)
    }

    fn collect_map<K: Serialize, V: Serialize, C>(self, entries: C) -> Result<u64, Error>
    where
        C: IntoIterator<Item = (K, V)>,
    {
        if self.has_order && is_ordered::<C>() {
            return self.collect_seq(entries);
        }
        let mut elements = self.begin("")?;
        entries.into_iter().try_for_each(|(key, value)| elements.serialize_entry(&key, &value))?;
        Ok(elements.sum)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        value.serialize(self.wrapped()?)
    }

    fn serialize_newtype_struct<T>(self, _: &str, value: &T) -> Result<u64, Error>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self.wrapped()?)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &str,
        value: &T,
    ) -> Result<u64, Error> {
        let mut elements = self.begin(variant)?;
        elements.add(0, value)?;
        Ok(elements.sum)
    }
}

/// The bits of a NaN are not deterministic.
#[inline]
fn hash_float(value: f64) -> u64 {
    if value.is_nan() { f64::NAN.to_bits() } else { value.to_bits() }
}

macro_rules! add_elements {
    ($($compound:ident::$method:ident($this:ident $(, $name:ident)?) => $key:expr;)*) => {$(
        impl ser::$compound for Elements {
            type Ok = u64;
            type Error = Error;

            #[inline]
            fn $method<T>(&mut $this, $($name: &'static str,)? value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                $this.add($key, value)
            }

            #[inline]
            fn end(self) -> Result<u64, Error> {
                Ok(self.sum)
            }
        }
    )*};
}

add_elements! {
    SerializeSeq::serialize_element(self) => 0;
    SerializeTuple::serialize_element(self) => self.key + 1;
    SerializeTupleStruct::serialize_field(self) => self.key + 1;
    SerializeTupleVariant::serialize_field(self) => self.key + 1;
    SerializeStruct::serialize_field(self, name) => hash_bytes(name.as_bytes());
    SerializeStructVariant::serialize_field(self, name) => hash_bytes(name.as_bytes());
}

impl SerializeMap for Elements {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = key.serialize(self.nested)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(self.key, value)
    }

    #[inline]
    fn end(self) -> Result<u64, Error> {
        Ok(self.sum)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{
        BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet, LinkedList, VecDeque,
    };

    use indexmap::{IndexMap, IndexSet};
    use serde::Serialize;

    use super::*;

    #[test]
    fn order_of_hash_tables_is_ignored() {
        let tables = || {
            let sets = (0..100_u64).map(|key| (key, (0..key).collect::<HashSet<_>>()));
            sets.collect::<HashMap<_, _>>()
        };
        assert_eq!(ordered_hash(&tables()), ordered_hash(&tables()));
        assert_eq!(hash(&Vec::from_iter(tables())), hash(&Vec::from_iter(tables())));
    }

    #[test]
    fn order_of_ordered_collections_counts_only_in_a_state() {
        fn has_order<C: FromIterator<(u8, u8)> + Serialize>() -> bool {
            let [one, other] =
                [[3, 1, 2], [3, 2, 1]].map(|keys| C::from_iter(keys.map(|key| (key, 0))));
            assert_eq!(hash(&one), hash(&other));
            ordered_hash(&one) != ordered_hash(&other)
        }
        assert!(has_order::<Vec<_>>() && has_order::<Box<[_]>>());
        assert!(has_order::<VecDeque<_>>() && has_order::<LinkedList<_>>());
        assert!(has_order::<IndexMap<_, _>>() && has_order::<IndexSet<_>>());
        assert!(!has_order::<BinaryHeap<_>>());
    }

    #[test]
    fn all_nans_are_equal() {
        assert_eq!(hash(&f64::NAN), hash(&-f64::NAN));
        assert_eq!(hash(&f32::NAN), hash(&f32::from_bits(0x7fc0_0001)));
    }

    #[test]
    fn different_values_have_different_hashes() {
        #[derive(Serialize)]
        enum Value {
            A,
            B,
            Text(String),
            Optional(Option<u8>),
            Pair(u8, u8),
            Fields { a: u8, b: u8 },
            Map(BTreeMap<u8, u8>),
            Nested(Vec<Vec<u8>>),
        }
        let mut values = vec![Value::A, Value::B, Value::Optional(None), Value::Optional(Some(0))];
        values.extend((0..20).map(|length| Value::Text("\0".repeat(length))));
        values
            .extend(["12345678abcdefgh", "abcdefgh12345678"].map(|text| Value::Text(text.into())));
        for (a, b) in [(0, 0), (0, 1), (1, 0), (1, 1), (0, 2)] {
            let map = Value::Map([(0, a), (1, b)].into());
            values.extend([Value::Pair(a, b), Value::Fields { a, b }, map]);
        }
        let lists: [&[&[u8]]; 6] =
            [&[], &[&[]], &[&[], &[]], &[&[1, 1]], &[&[1, 2], &[3]], &[&[1], &[2, 3]]];
        values.extend(lists.map(|lists| Value::Nested(lists.iter().map(|l| l.to_vec()).collect())));
        let hashes: BTreeSet<_> = values.iter().map(|value| hash(value).unwrap()).collect();
        assert_eq!(hashes.len(), values.len());
    }

    #[test]
    fn sets_with_equal_sums_have_different_hashes() {
        let triples =
            (0..64).flat_map(|a| (a..64).flat_map(move |b| (b..64).map(move |c| [a, b, c])));
        let hashes: Vec<_> = triples.map(|numbers: [u8; 3]| hash(&numbers.to_vec())).collect();
        assert_eq!(hashes.iter().collect::<HashSet<_>>().len(), hashes.len());
    }

    #[test]
    fn deep_value_has_no_hash() {
        #[derive(Serialize)]
        struct List(Vec<List>);

        let list = |depth| (1..depth).fold(List(Vec::new()), |list, _| List(vec![list]));
        assert!(hash(&list(DEPTH_MAX)).is_some());
        assert_eq!(hash(&list(DEPTH_MAX + 1)), None);
    }

    #[test]
    fn endless_newtype_has_no_hash() {
        struct Endless;

        impl ser::Serialize for Endless {
            fn serialize<S: ser::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_newtype_struct("Endless", &Some(self))
            }
        }

        assert_eq!(hash(&Endless), None);
    }
}
