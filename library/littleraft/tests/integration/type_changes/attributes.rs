//! Type changes in values that serde buffers, because of `tag`, `untagged` or `flatten`.
//!
//! The data of the other release is written as JSON where a second type would add nothing.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::{fmt, io};

use littleraft::raw::{Encoding, RawStateMachine};
use littleraft::{Context, StateMachine};
use serde::de::{DeserializeOwned, Deserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

trait Data: Serialize + DeserializeOwned + Send + 'static {}

impl<T: Serialize + DeserializeOwned + Send + 'static> Data for T {}

/// A state machine whose snapshot is the encoding of `T`.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct State<T>(Option<T>);

impl<T: Data> StateMachine for State<T> {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: &Context) {}
}

/// Decodes `value` as a `T`, both as a command and as a snapshot.
fn decode<T: Data>(value: impl Data) -> [io::Result<()>; 2] {
    let bytes = Encoding::MESSAGE_PACK.encode(&value).unwrap();
    let command = Encoding::<T>::MESSAGE_PACK.decode(&bytes).map(drop);
    [command, RawStateMachine::restore(&mut State::<T>(None), &mut &bytes[..])]
}

#[track_caller]
fn assert_unknown<T: Data>(field: &str, value: impl Data) {
    for result in decode::<T>(value) {
        let error = result.expect_err("the field should be rejected").to_string();
        assert!(error.contains(&format!("unknown field `{field}`")), "{error}");
    }
}

#[track_caller]
fn assert_decodes<T: Data>(value: impl Data) {
    for result in decode::<T>(value) {
        result.unwrap();
    }
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Old {
    amount: u64,
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct New {
    amount: u64,
    fee: u64,
}

const NEW: New = New { amount: 100, fee: 1 };

#[derive(Serialize, Deserialize)]
struct Plain<T> {
    inner: T,
}

#[derive(Serialize, Deserialize)]
struct Pair<A, B> {
    first: A,
    second: B,
}

#[derive(Serialize, Deserialize)]
struct Flattened<T> {
    #[serde(flatten)]
    inner: T,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Only(T),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<T> {
    Only(T),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent<T> {
    Only(T),
}

/// Checks that `T` rejects the field `fee` of `value` under each attribute.
#[track_caller]
fn assert_buffered_fee_is_unknown<T: Data>(value: Value) {
    assert_unknown::<Tagged<T>>("fee", Tagged::Only(value.clone()));
    assert_unknown::<Untagged<T>>("fee", value.clone());
    assert_unknown::<Flattened<T>>("fee", value.clone());
    assert_unknown::<Adjacent<T>>("fee", json!({"content": value, "type": "Only"}));
}

/// Checks that `T` accepts `value` under each attribute.
#[track_caller]
fn assert_buffered_decodes<T: Data>(value: Value) {
    assert_decodes::<Tagged<T>>(Tagged::Only(value.clone()));
    assert_decodes::<Untagged<T>>(value.clone());
    assert_decodes::<Flattened<T>>(value.clone());
    assert_decodes::<Adjacent<T>>(json!({"content": value, "type": "Only"}));
}

#[test]
fn new_field_of_an_unbuffered_value_is_rejected() {
    #[derive(Serialize, Deserialize)]
    struct Newtype<T>(T);

    assert_unknown::<Vec<Option<(u8, Old)>>>("fee", vec![Some((1, NEW))]);
    assert_unknown::<Result<Newtype<Old>, ()>>("fee", Ok::<_, ()>(Newtype(NEW)));
    assert_unknown::<HashMap<Old, u8>>("fee", HashMap::from([(NEW, 1)]));
    assert_unknown::<Adjacent<Old>>("fee", Adjacent::Only(NEW));
}

#[test]
fn new_field_is_rejected_whatever_its_value() {
    for fee in [json!(1), json!(0), json!(false), json!(""), json!([]), json!({"cents": 1})] {
        assert_buffered_fee_is_unknown::<Old>(json!({"amount": 100, "fee": fee}));
    }
}

#[test]
fn new_field_of_a_unit_variant_is_rejected() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Command {
        Clear,
    }
    assert_unknown::<Command>("fee", json!({"type": "Clear", "fee": 0}));
}

#[test]
fn new_field_deep_in_a_buffered_value_is_rejected() {
    #[derive(Serialize, Deserialize)]
    enum Variants {
        Struct { amount: u64 },
        Tuple(u8, Old),
        Newtype(Tagged<Old>),
    }
    for variant in
        [json!({"Struct": NEW}), json!({"Tuple": [1, NEW]}), json!({"Newtype": Tagged::Only(NEW)})]
    {
        let value = json!({"inner": {"key": [{"Struct": {"amount": 1}}, null, variant]}});
        assert_buffered_fee_is_unknown::<Plain<HashMap<String, Vec<Option<Variants>>>>>(value);
    }
}

#[test]
fn new_field_in_one_of_many_buffered_values_is_rejected() {
    let mut accounts: HashMap<_, _> =
        (0..20_000).map(|id| (id.to_string(), Tagged::Only(json!({"amount": id})))).collect();
    accounts.insert("new".into(), Tagged::Only(json!(NEW)));
    assert_unknown::<Plain<HashMap<String, Tagged<Old>>>>("fee", Plain { inner: accounts });
}

#[test]
fn new_field_is_rejected_if_another_type_has_its_name() {
    let pair = json!({"first": NEW, "second": NEW});
    assert_unknown::<Pair<New, Untagged<Old>>>("fee", pair.clone());
    assert_unknown::<Pair<Flattened<Old>, New>>("fee", pair.clone());
    assert_buffered_fee_is_unknown::<Pair<New, Old>>(pair);

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Command {
        Deposit {
            #[serde(skip_serializing_if = "Option::is_none")]
            fee: Option<u64>,
        },
        Withdraw {},
    }
    let commands = json!([{"type": "Deposit"}, {"type": "Withdraw", "fee": 0}]);
    assert_unknown::<Vec<Command>>("fee", commands);
}

#[test]
fn new_field_is_rejected_if_a_neighbor_has_other_fields_or_omits_it() {
    #[derive(Serialize, Deserialize)]
    struct Optional {
        #[serde(skip_serializing_if = "Option::is_none")]
        fee: Option<u64>,
    }
    assert_buffered_fee_is_unknown::<Pair<Optional, Old>>(json!({"first": {}, "second": NEW}));
    assert_unknown::<(Plain<u8>, Untagged<Old>)>("fee", (Plain { inner: 1 }, NEW));
    assert_unknown::<Untagged<(u8, Old)>>("fee", (1, NEW));
    assert_unknown::<HashMap<New, Untagged<Old>>>("fee", HashMap::from([(NEW, NEW)]));
}

#[test]
fn new_field_is_rejected_beside_optional_fields() {
    #[derive(Serialize, Deserialize)]
    struct Optional {
        #[serde(skip_serializing_if = "Option::is_none")]
        from: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        to: Option<u64>,
        note: Option<String>,
    }
    let list = json!([{"from": 1, "fee": 1}, {"to": 1, "fee": 1}, {"from": 1, "to": 1}]);
    assert_buffered_fee_is_unknown::<Plain<Vec<Optional>>>(json!({"inner": list}));
}

#[test]
fn new_field_is_rejected_beside_maps_with_many_keys() {
    type Labeled = Tagged<Pair<HashMap<String, u8>, u8>>;
    let labeled = |id| json!({"first": {format!("label {id}"): 1}, "second": 1});
    let mut values: Vec<_> = (0..20_000).map(labeled).map(Tagged::Only).collect();
    values.push(Tagged::Only(json!({"first": {}, "second": 1, "fee": 1})));
    assert_unknown::<Vec<Labeled>>("fee", values);
}

#[test]
fn fallback_to_a_smaller_untagged_variant_is_rejected() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Payment {
        WithFee(New),
        Free(Old),
    }
    assert_decodes::<Vec<Payment>>(json!([NEW, {"amount": 100}]));
    assert_unknown::<Vec<Payment>>("fee", json!([NEW, {"amount": 100, "fee": "1%"}]));
}

#[test]
fn new_field_that_is_none_loses_nothing() {
    assert_buffered_decodes::<Old>(json!({"amount": 100, "fee": null}));
}

#[test]
fn order_of_fields_and_hash_tables_is_irrelevant() {
    type Tables = Pair<HashMap<String, Old>, HashSet<New>>;
    let map: HashMap<_, _> = (0..300).map(|id| (id.to_string(), Old { amount: id })).collect();
    let set: HashSet<_> = (0..300).map(|fee| New { amount: 1, fee }).collect();
    assert_buffered_decodes::<Tables>(json!({"first": map, "second": set}));
    assert_buffered_decodes::<Pair<u8, u8>>(json!({"second": 1, "first": 2}));
}

#[test]
fn aliases_are_accepted() {
    #[derive(Serialize, Deserialize)]
    struct Get {
        #[serde(alias = "id", skip_serializing_if = "Option::is_none")]
        key: Option<u64>,
    }
    #[derive(Serialize, Deserialize)]
    struct Put {
        key: u64,
        #[serde(alias = "data")]
        value: u64,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Command {
        #[serde(alias = "Set")]
        Put(Put),
    }
    let put = json!({"key": 1, "data": 2});
    assert_buffered_decodes::<Put>(put.clone());
    // `Get` is encoded with a subset of the fields that `Put` was decoded from.
    assert_buffered_decodes::<Pair<Get, Put>>(json!({"first": {"id": 1}, "second": put}));
    assert_decodes::<Vec<Flattened<Get>>>(json!([{"id": 1}, {}]));
    assert_decodes::<Command>(json!({"type": "Set", "key": 1, "value": 2}));
}

#[test]
fn missing_fields_with_defaults_are_accepted() {
    #[derive(Serialize, Deserialize)]
    #[serde(default)]
    struct Defaults {
        amount: u64,
        fee: u64,
        note: Option<String>,
    }
    impl Default for Defaults {
        fn default() -> Self {
            Self { amount: 1, fee: 2, note: None }
        }
    }
    assert_buffered_decodes::<Defaults>(json!({"amount": 100}));
    assert_buffered_decodes::<Plain<Vec<Defaults>>>(json!({"inner": [{}, {"fee": 0}, NEW]}));
}

#[test]
fn fields_that_are_now_skipped_are_accepted() {
    #[derive(Serialize, Deserialize)]
    struct Skipping {
        #[serde(skip_serializing_if = "Option::is_none")]
        fee: Option<u64>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        notes: Vec<String>,
    }
    let empty = json!({"fee": null, "notes": []});
    assert_decodes::<Tagged<Skipping>>(Tagged::Only(empty.clone()));
    assert_decodes::<Untagged<Skipping>>(empty.clone());
    assert_buffered_decodes::<Plain<Vec<Skipping>>>(json!({"inner": [empty, {}, {"fee": 0}]}));
    assert_buffered_decodes::<Skipping>(json!({"fee": null, "notes": ["paid"]}));
}

#[test]
fn default_that_is_now_skipped_is_accepted() {
    #[derive(Serialize, Deserialize)]
    struct Skipping {
        #[serde(skip_serializing_if = "is_three")]
        retries: u8,
    }
    fn is_three(retries: &u8) -> bool {
        *retries == 3
    }
    assert_decodes::<Tagged<Skipping>>(Tagged::Only(json!({"retries": 3})));
}

#[test]
fn retired_field_of_an_adjacently_tagged_variant_is_accepted() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "a", content = "b")]
    enum Command {
        Pay {
            amount: u64,
            #[serde(default, skip_serializing, rename = "fee")]
            _fee: u64,
        },
    }
    assert_decodes::<Command>(json!({"a": "Pay", "b": NEW}));
}

#[test]
fn text_that_equals_a_variant_is_no_tag() {
    #[derive(Serialize, Deserialize)]
    struct Rule {
        #[serde(flatten)]
        base: Old,
        action: Tagged<Old>,
        owner: Plain<String>,
        labels: HashMap<String, String>,
    }
    let rule = |name: &str| Rule {
        base: Old { amount: 1 },
        action: Tagged::Only(Old { amount: 1 }),
        owner: Plain { inner: name.into() },
        labels: HashMap::new(),
    };
    assert_decodes::<Vec<Rule>>(vec![rule("ann"), rule("Only")]);
}

#[test]
fn types_that_keep_any_field_are_accepted() {
    #[derive(Serialize, Deserialize)]
    struct CatchAll {
        amount: u64,
        #[serde(flatten)]
        rest: HashMap<String, Value>,
    }
    let value = json!({"amount": 1, "fee": null, "list": [{}, {"a": {"b": 0.5}}, {"a": null}]});
    assert_decodes::<Value>(value.clone());
    assert_decodes::<CatchAll>(value.clone());
    assert_buffered_decodes::<Value>(value.clone());
    assert_buffered_decodes::<CatchAll>(value);
}

#[test]
fn migration_through_an_untagged_enum_is_accepted() {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        V3 { net: u64 },
        V2(New),
        V1(u64),
    }
    #[derive(Serialize, Deserialize)]
    #[serde(from = "Stored")]
    struct Payment {
        net: u64,
    }
    impl From<Stored> for Payment {
        fn from(stored: Stored) -> Self {
            match stored {
                Stored::V3 { net } | Stored::V1(net) => Self { net },
                Stored::V2(New { amount, fee }) => Self { net: amount - fee },
            }
        }
    }
    assert_decodes::<Vec<Payment>>(json!([100, NEW, {"net": 99}]));
    assert_unknown::<Payment>("fee", json!({"net": 99, "fee": 1}));
}

#[test]
fn custom_decoder_with_several_forms_is_accepted() {
    /// Decodes a number, or a map of numbers that it adds up.
    #[derive(Serialize)]
    struct Total {
        amount: u64,
    }
    impl<'de> Deserialize<'de> for Total {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_any(Total { amount: 0 })
        }
    }
    impl<'de> Visitor<'de> for Total {
        type Value = Self;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a number or a map")
        }

        fn visit_u64<E>(self, amount: u64) -> Result<Self, E> {
            Ok(Self { amount })
        }

        fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
            while let Some((_, amount)) = map.next_entry::<String, u64>()? {
                self.amount += amount;
            }
            Ok(self)
        }
    }
    assert_decodes::<Vec<Total>>(json!([100, NEW]));
    assert_buffered_decodes::<Plain<Vec<Total>>>(json!({"inner": [100, {"a": 1, "b": 2}]}));
}

#[test]
fn lossy_conversions_are_accepted() {
    #[derive(Serialize, Deserialize)]
    #[serde(from = "New")]
    struct WithoutFee {
        amount: u64,
    }
    impl From<New> for WithoutFee {
        fn from(new: New) -> Self {
            Self { amount: new.amount }
        }
    }
    assert_decodes::<Pair<WithoutFee, Tagged<New>>>(Pair { first: NEW, second: Tagged::Only(NEW) });
    let duplicates = json!({"first": [1, 1], "second": [NEW, NEW]});
    assert_buffered_decodes::<Pair<BTreeSet<u8>, HashSet<New>>>(duplicates);
}

#[test]
fn value_that_cannot_be_encoded_again_is_accepted() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Command {
        #[serde(skip_serializing)]
        Former,
    }
    assert_decodes::<Command>(json!({"type": "Former"}));
}
