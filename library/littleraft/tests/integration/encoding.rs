//! Checks that commands, responses and states are either unchanged by an encoding round trip, or
//! rejected.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::ops::{Bound, Range};
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{io, thread};

use arbitrary::{Arbitrary, Unstructured};
use littleraft::internal::Format;
use littleraft::raw::{Bytes, Encoding, RawStateMachine, Snapshot};
use littleraft::{Context, StateMachine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use serde_json::json;
use serde_json::value::RawValue;

trait Value: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + 'static {}

impl<T: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + 'static> Value for T {}

/// A state machine that uses `T` as its command, response and state.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
struct Cell<T>(T);

impl<T: Value> StateMachine for Cell<T> {
    type Command = T;
    type Response = T;

    fn apply(&mut self, value: T, _: &Context) -> T {
        std::mem::replace(&mut self.0, value)
    }
}

/// Returns `value` after a round trip as a command, as a response and as a state. `blank` is the
/// state into which the snapshot is restored.
fn round_trips<T: Value>(value: &T, blank: T) -> [io::Result<T>; 3] {
    let encodings = [Cell::<T>::COMMAND_ENCODING, Cell::<T>::RESPONSE_ENCODING.unwrap()];
    let [command, response] = encodings.map(|encoding| encoding.decode(&encoding.encode(value)?));
    let state = || {
        let mut bytes = Vec::new();
        let mut restored = Cell(blank);
        Cell(value.clone()).snapshot()?.write_to(&mut bytes)?;
        RawStateMachine::restore(&mut restored, &mut &bytes[..])?;
        Ok(restored.0)
    };
    [command, response, state()]
}

/// Tests the same 1,000 arbitrary values in every run.
fn for_all<T: for<'a> Arbitrary<'a>>(test: fn(T)) {
    const VALUE_BYTES: usize = 128;
    const CASE_BYTES: u64 = 1_000 * VALUE_BYTES as u64;
    let property = arbtest::arbtest(|input| {
        for bytes in input.bytes(input.len())?.chunks(VALUE_BYTES) {
            // Skip byte sequences that are not a valid value, such as zero for `NonZeroU32`.
            Unstructured::new(bytes).arbitrary().into_iter().for_each(test);
        }
        Ok(())
    });
    // The lower half of a seed is the size of the input.
    property.seed((1 << 32) | CASE_BYTES).run();
}

fn address(input: &mut Unstructured<'_>) -> arbitrary::Result<SocketAddr> {
    Ok(SocketAddr::new(input.arbitrary()?, input.arbitrary()?))
}

fn time(input: &mut Unstructured<'_>) -> arbitrary::Result<SystemTime> {
    Ok(UNIX_EPOCH + Duration::from_nanos(input.arbitrary()?))
}

/// A float that is compared by its bits.
#[derive(Arbitrary, Clone, Debug, Serialize, Deserialize)]
struct Float(f64);

impl PartialEq for Float {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Unit;

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Standard {
    Unit,
    Empty((), Vec<()>),
    Numbers(u8, i16, u64, i64, NonZeroU32, Float, bool),
    Text(char, String, PathBuf),
    Network(IpAddr, #[arbitrary(with = address)] SocketAddr),
    Time(Duration, #[arbitrary(with = time)] SystemTime),
    Sequences(Vec<u8>, [u16; 3], VecDeque<i8>, BTreeSet<u8>, HashSet<String>),
    Maps(BTreeMap<(u8, bool), String>, HashMap<u64, Option<u8>>),
    Wrappers {
        option: Option<Box<str>>,
        result: Result<u8, String>,
        range: Range<u8>,
        bound: Bound<u8>,
    },
}

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum InternallyTagged {
    NoFields,
    Fields { value: Standard },
    Newtype(Attributes),
}

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum AdjacentlyTagged {
    Unit,
    Tuple(u8, Standard),
    Fields { value: Standard },
}

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u64),
    Address(IpAddr),
    Fields { value: Standard },
}

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Attributes {
    #[serde(rename = "other", alias = "former")]
    renamed: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    optional_value: Option<Standard>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    list: Vec<u8>,
    #[serde(skip)]
    #[arbitrary(default)]
    skipped: u8,
}

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Flattened {
    id: u8,
    #[serde(flatten)]
    rest: InternallyTagged,
}

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Supported {
    Standard(Standard),
    Wide(u128, i128),
    UnitStruct(Option<Unit>),
    InternallyTagged(InternallyTagged),
    AdjacentlyTagged(AdjacentlyTagged),
    Untagged(Untagged),
    Attributes(Attributes),
    Flattened(Flattened),
}

#[test]
fn common_types_and_attributes_round_trip() {
    for_all(|value: Supported| {
        for result in round_trips(&value, Supported::Wide(0, 0)) {
            assert_eq!(result.map_err(|error| error.to_string()).as_ref(), Ok(&value));
        }
    });
}

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Newtype(Option<u8>);

/// Types with some values that plain MessagePack cannot distinguish from `None`.
#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Ambiguous {
    Nested(Option<Option<Option<u8>>>),
    Unit { value: Option<()> },
    Newtype(Vec<Option<Box<Newtype>>>),
    Keys(BTreeMap<Option<Option<bool>>, u8>),
    Buffered(Buffered),
}

#[derive(Arbitrary, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Buffered {
    Nested { value: Option<Option<u8>> },
}

#[test]
fn nil_inside_some_round_trips() {
    for_all(|value: Ambiguous| {
        for result in round_trips(&value, Ambiguous::Nested(None)) {
            assert_eq!(result.unwrap(), value);
        }
    });
}

/// These bytes are stored, so they must never change.
#[test]
fn extensions_have_the_documented_bytes() {
    let nested = Encoding::MESSAGE_PACK.encode(&Some(Some(()))).unwrap();
    assert_eq!(nested, b"\xc7\x0cRSome\xc7\x05RSome\xc0"[..]);
    let packed = Encoding::MESSAGE_PACK.encode_checked(&vec![b'a'; 28], Format::Packed).unwrap();
    assert_eq!(packed, [&b"\xc9\0\0\0\x20RVec8"[..], &[b'a'; 28]].concat());
}

#[test]
fn extension_of_an_application_round_trips() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename = "_ExtStruct")]
    struct Extension((i8, ByteBuf));

    for (kind, length) in [(-1, 4), (82, 0), (82, 5), (7, 300)] {
        let value = Some(Extension((kind, vec![1; length].into())));
        assert_eq!(
            Encoding::MESSAGE_PACK.encode(&value).unwrap(),
            rmp_serde::to_vec(&value).unwrap()
        );
        assert_eq!(round_trips(&value, None).map(Result::unwrap), [(); 3].map(|()| value.clone()));
    }
}

#[test]
fn raw_json_round_trips() {
    let value = RawValue::from_string("{ \"a\": 1.0 }".into()).unwrap();
    let bytes = Encoding::MESSAGE_PACK.encode_checked(&value, Format::V0_5).unwrap();
    assert_eq!(Encoding::<Box<RawValue>>::MESSAGE_PACK.decode(&bytes).unwrap().get(), value.get());
    Encoding::MESSAGE_PACK.encode_checked(&value, Format::V0_4).unwrap_err();
}

#[test]
fn struct_with_a_tag_round_trips() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    struct Event {
        id: u8,
    }

    let events = vec![Event { id: 1 }, Event { id: 2 }];
    assert!(round_trips(&events, Vec::new()).into_iter().all(|copy| copy.unwrap() == events));
    let error = Encoding::MESSAGE_PACK.encode_checked(&events, Format::V0_4).unwrap_err();
    assert!(error.to_string().contains("finish_upgrade"), "{error}");
    for other in [json!({"a": "Other", "id": 1}), json!({"id": 1, "note": "Event"})] {
        let bytes = Encoding::MESSAGE_PACK.encode(&other).unwrap();
        Encoding::<Event>::MESSAGE_PACK.decode(&bytes).unwrap_err();
    }
}

#[test]
fn packed_bytes_are_not_truncated_to_a_shorter_array() {
    let packed = Encoding::MESSAGE_PACK.encode_checked(&vec![1_u8; 40], Format::Packed).unwrap();
    Encoding::<[u8; 32]>::MESSAGE_PACK.decode(&packed).unwrap_err();
}

/// The parts of a state are written while it is encoded, but not before their header.
#[test]
fn large_flattened_state_round_trips() {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Catalog {
        #[serde(flatten)]
        texts: BTreeMap<String, String>,
    }

    let texts = (0..300).map(|key| (key.to_string(), "é".repeat(key * key))).collect();
    let value = ("x".repeat(100_000), Catalog { texts }, vec![u64::MAX; 20_000]);
    assert!(round_trips(&value, Default::default()).into_iter().all(|copy| copy.unwrap() == value));
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Chain {
    End,
    Link(Box<Chain>),
}

/// An internally tagged recursive type. Serde buffers such types, which uses more stack per nesting
/// level.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum TaggedChain {
    Link { next: Option<Box<TaggedChain>> },
}

/// Runs `test` with the stack size of a replica's threads.
fn with_default_stack(test: fn()) {
    let thread = thread::Builder::new().stack_size(2 << 20).spawn(test);
    thread.unwrap().join().unwrap();
}

fn assert_depth_limits<T: Value>(nested: fn(usize) -> T) {
    let accepted = |depth| round_trips(&nested(depth), nested(1)).map(|result| result.is_ok());
    assert_eq!(accepted(128), [true, true, true]);
    assert_eq!(accepted(129), [false, false, true]);
    assert_eq!(accepted(4_096), [false, false, true]);
    assert_eq!(accepted(4_097), [false, false, false]);
}

#[test]
fn values_up_to_the_depth_limits_fit_on_the_stack() {
    with_default_stack(|| {
        assert_depth_limits(|depth| {
            (0..depth).fold(Chain::End, |inner, _| Chain::Link(inner.into()))
        });
        assert_depth_limits(|depth| {
            let link = |next, _| Some(Box::new(TaggedChain::Link { next }));
            (0..depth).fold(None, link)
        });
    });
}

#[test]
fn deeply_nested_input_does_not_overflow_the_stack() {
    with_default_stack(|| {
        let nested = |level: &[u8]| Bytes::from(level.repeat(100_000));
        let chain = Cell::<Chain>::COMMAND_ENCODING.decode(&nested(b"\x81\xa4Link"));
        let tagged = Cell::<TaggedChain>::COMMAND_ENCODING.decode(&nested(b"\x81\xa4next"));
        assert!(chain.unwrap_err().to_string().contains("more than 128 levels (at `Link.Link."));
        assert_eq!(tagged.unwrap_err().to_string(), "a value is inside more than 128 levels");
    });
}

const TOO_MANY_WRAPPERS: &str = "a value is inside more than 32 `Some`s and newtypes";

/// A recursive type that adds no level to its encoding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Wrapper(Option<Box<Wrapper>>);

impl Drop for Wrapper {
    /// The default would recurse, and overflow the stack by itself.
    fn drop(&mut self) {
        while let Some(mut inner) = self.0.take() {
            self.0 = inner.0.take();
        }
    }
}

#[test]
fn deep_newtype_is_not_encoded() {
    with_default_stack(|| {
        let deep = (0..1_000_000).fold(Wrapper(None), |inner, _| Wrapper(Some(inner.into())));
        let error = Cell::<Wrapper>::COMMAND_ENCODING.encode(&deep).unwrap_err();
        assert_eq!(error.to_string(), TOO_MANY_WRAPPERS);
    });
}

#[test]
fn endless_newtype_is_not_decoded() {
    with_default_stack(|| {
        // Any value other than nil is a `Some`, which consumes no input.
        let error = Cell::<Wrapper>::COMMAND_ENCODING.decode(&Bytes::from_static(&[1]));
        assert_eq!(error.unwrap_err().to_string(), TOO_MANY_WRAPPERS);
    });
}
