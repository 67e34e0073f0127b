//! Generates types and values over serde's data model and its common attributes.
//!
//! A type is a seed, which selects one of the derived types below and the seeds of its children.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use arbitrary::{Arbitrary, Unstructured};
use fastrand::Rng;
use littleraft::internal::Format;
use littleraft::raw::Encoding;
use serde::{Deserialize, Deserializer, Serialize};

const SEEDS: u64 = 20_000;
const DEPTH_MAX: u32 = 4;
const ENCODING: Encoding<Child<0>> = Encoding::MESSAGE_PACK;

thread_local! {
    /// The seed and the depth of the type that is being generated or decoded.
    static TYPE: Cell<(u64, u32)> = const { Cell::new((0, 0)) };
}

/// A value of the current type's child with this number.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
struct Child<const N: u64>(Value);

/// Makes a child the current type while `create` runs.
fn in_child<T>(number: u64, create: impl FnOnce(Kind) -> T) -> T {
    let (seed, depth) = TYPE.get();
    let mut random = Rng::with_seed(seed + number);
    let is_leaf = depth == DEPTH_MAX || random.u32(..DEPTH_MAX) < depth;
    let kind = random.choice(if is_leaf { LEAVES } else { CONTAINERS }).unwrap();
    TYPE.set((random.u64(..u64::MAX / 2), depth + 1));
    let value = create(*kind);
    TYPE.set((seed, depth));
    value
}

impl<'a, const N: u64> Arbitrary<'a> for Child<N> {
    fn arbitrary(input: &mut Unstructured<'a>) -> arbitrary::Result<Self> {
        in_child(N, |kind| Value::generate(kind, input)).map(Self)
    }
}

impl<'de, const N: u64> Deserialize<'de> for Child<N> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        in_child(N, |kind| Value::decode(kind, input)).map(Self)
    }
}

/// Omits the variant of an untagged enum, because no serializer can observe it.
impl<const N: u64> fmt::Debug for Child<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Value::Untagged(inner) => match &**inner {
                Untagged::First(child) => child.fmt(f),
                Untagged::Second(child) => child.fmt(f),
            },
            value => value.fmt(f),
        }
    }
}

macro_rules! kinds {
    ($($list:ident: $($kind:ident($type:ty))*;)*) => {
        #[derive(Clone, Copy)]
        enum Kind { $($($kind,)*)* }

        $(const $list: &[Kind] = &[$(Kind::$kind),*];)*

        #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        #[serde(untagged)]
        enum Value { $($($kind(Box<$type>),)*)* }

        impl Value {
            fn generate(kind: Kind, input: &mut Unstructured<'_>) -> arbitrary::Result<Self> {
                match kind { $($(Kind::$kind => input.arbitrary().map(Self::$kind),)*)* }
            }

            fn decode<'de, D: Deserializer<'de>>(kind: Kind, input: D) -> Result<Self, D::Error> {
                match kind { $($(Kind::$kind => Box::deserialize(input).map(Self::$kind),)*)* }
            }
        }
    };
}

kinds! {
    LEAVES:
        Bool(bool) I8(i8) I16(i16) I32(i32) I64(i64) I128(i128) U8(u8) U16(u16) U32(u32) U64(u64)
        U128(u128) F32(F32) F64(F64) Char(char) Text(String) Bytes(Blob) Numbers(Numbers)
        Unit(()) UnitStruct(UnitStruct) Optional(Option<Child<0>>);
    CONTAINERS:
        Option(Option<Child<0>>) Newtype(Newtype) List(Vec<Child<0>>) Set(BTreeSet<Child<0>>)
        Map(BTreeMap<Child<0>, Child<1>>) Tuple((Child<0>, Child<1>)) TupleStruct(TupleStruct)
        Struct(Struct) Enum(Enum) Tagged(Tagged) Adjacent(Adjacent) Untagged(Untagged)
        Flattened(Flattened);
}

macro_rules! types {
    ($($item:item)*) => {$(
        #[derive(Arbitrary, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        $item
    )*};
}

types! {
    struct UnitStruct;
    struct Newtype(Child<0>);
    struct TupleStruct(Child<0>, Child<1>);

    #[serde(rename_all = "camelCase")]
    struct Struct {
        #[serde(alias = "former")]
        first_field: Child<0>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        optional: Option<Child<1>>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        list: Vec<bool>,
    }

    enum Enum { Unit, Newtype(Child<0>), Tuple(Child<0>, Child<1>), Struct { field: Child<1> } }

    #[serde(tag = "type")]
    enum Tagged { Unit, Newtype(Struct), Struct { field: Child<1> } }

    #[serde(tag = "type", content = "content")]
    enum Adjacent { Unit, Newtype(Child<0>), Tuple(Child<0>, Child<1>), Struct { field: Child<1> } }

    #[serde(untagged)]
    enum Untagged { First(Child<0>), Second(Child<1>) }

    struct Flattened {
        direct: Child<2>,
        #[serde(flatten)]
        rest: Struct,
    }

    #[serde(transparent)]
    struct Blob(#[serde(with = "serde_bytes")] Vec<u8>);

    /// Often long enough to be packed.
    #[serde(transparent)]
    struct Numbers(#[arbitrary(with = numbers)] Vec<u8>);

    // Floats are compared by their bits.
    #[derive(Clone)]
    #[serde(from = "f32", into = "f32")]
    struct F32(u32);

    #[derive(Clone)]
    #[serde(from = "f64", into = "f64")]
    struct F64(u64);
}

fn numbers(input: &mut Unstructured<'_>) -> arbitrary::Result<Vec<u8>> {
    let length = input.int_in_range(0..=64)?;
    (0..length).map(|_| input.arbitrary()).collect()
}

macro_rules! convert_bits {
    ($($bits:ident $float:ident)*) => {$(
        impl From<$float> for $bits {
            fn from(float: $float) -> Self {
                Self(float.to_bits())
            }
        }

        impl From<$bits> for $float {
            fn from(bits: $bits) -> Self {
                Self::from_bits(bits.0)
            }
        }
    )*};
}

convert_bits!(F32 f32 F64 f64);

/// Passes one value of each seed's type to `test`.
fn for_all(mut test: impl FnMut(u64, Child<0>)) {
    for seed in 0..SEEDS {
        TYPE.set((seed, 0));
        // Small bytes make text, and numbers that fit several types.
        let mut random = Rng::with_seed(seed);
        let max = random.choice([1, 127, 255]).unwrap();
        let bytes: Vec<_> = (0..256).map(|_| random.u8(..=max)).collect();
        test(seed, Unstructured::new(&bytes).arbitrary().unwrap());
    }
}

/// Returns whether serde buffers a part of the value. That buffer lacks some kinds of value.
fn is_buffered(value: &Child<0>) -> bool {
    let text = format!("{:?}", value.0);
    ["Tagged(", "Flattened("].iter().any(|name| text.contains(name)) || has_untagged(0, 0)
}

/// Returns whether the current type's child contains an untagged enum.
fn has_untagged(number: u64, depth: u32) -> bool {
    in_child(number, |kind| {
        matches!(kind, Kind::Untagged)
            || (depth < DEPTH_MAX && (0..3).any(|number| has_untagged(number, depth + 1)))
    })
}

#[test]
fn command_is_unchanged_or_rejected() {
    let (mut kept, mut changed) = (0, 0);
    for_all(|seed, value| {
        for format in [Format::V0_5, Format::Packed] {
            match ENCODING.encode_checked(&value, format) {
                Ok(bytes) => {
                    let decoded = ENCODING.decode(&bytes).unwrap();
                    assert_eq!(format!("{decoded:?}"), format!("{value:?}"), "seed {seed}");
                    kept += 1;
                }
                Err(error) => {
                    assert!(is_buffered(&value), "seed {seed}: {value:?}: {error}");
                    changed += u64::from(error.to_string().contains("another kind"));
                }
            }
        }
    });
    assert!(kept > SEEDS && changed > 0, "{kept} kept, {changed} changed");
}

/// Release 0.4.0 has used `rmp-serde`.
#[test]
fn values_of_0_4_0_have_the_same_bytes_and_decode_equally() {
    let mut compared = 0;
    for_all(|seed, value| {
        let Ok(bytes) = ENCODING.encode(&value) else { panic!("seed {seed}: {value:?}") };
        if bytes.windows(5).any(|window| window == b"RSome") {
            return assert!(ENCODING.encode_checked(&value, Format::V0_4).is_err(), "seed {seed}");
        }
        let serializer = rmp_serde::Serializer::new(Vec::new()).with_struct_map();
        let mut serializer = serializer.with_human_readable();
        value.serialize(&mut serializer).unwrap();
        assert_eq!(bytes, serializer.into_inner(), "seed {seed}");

        let mut input = rmp_serde::Deserializer::new(&bytes[..]).with_human_readable();
        let expected = Child::<0>::deserialize(&mut input).ok();
        match ENCODING.decode(&bytes) {
            // Unlike 0.4.0, `rmp-serde` alone lets an earlier untagged variant drop a field.
            Err(error) if error.to_string().contains("unknown field") && has_untagged(0, 0) => {}
            decoded => assert_eq!(decoded.ok(), expected, "seed {seed}"),
        }
        compared += 1;
    });
    assert!(compared > SEEDS / 2, "{compared}");
}

#[test]
fn corrupt_input_causes_no_panic() {
    let mut rejected = 0;
    for_all(|seed, value| {
        let mut bytes = ENCODING.encode(&value).unwrap().to_vec();
        let mut random = Rng::with_seed(seed);
        let at = random.usize(..bytes.len());
        bytes[at] = random.u8(0x80..);
        bytes.truncate(random.usize(at..2 * bytes.len()));
        rejected += u64::from(ENCODING.decode(&bytes.into()).is_err());
    });
    assert!(rejected > SEEDS / 2, "{rejected}");
}
