//! The serde attributes that the guide lists as escaping the check for unknown fields.

use std::collections::HashMap;

use littleraft::raw::Encoding;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Old {}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Strict {}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct New {
    added: u8,
}

const NEW: New = New { added: 1 };

#[derive(Serialize, Deserialize)]
struct Newtype<T>(T);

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
#[serde(tag = "type", content = "value")]
enum Adjacent<T> {
    Only(T),
}

fn decodes<T: Serialize + DeserializeOwned>(value: impl Serialize + DeserializeOwned) -> bool {
    let bytes = Encoding::MESSAGE_PACK.encode(&value).unwrap();
    Encoding::<T>::MESSAGE_PACK.decode(&bytes).is_ok()
}

#[test]
fn only_buffered_values_hide_an_unknown_field() {
    assert!(!decodes::<Vec<Option<(u8, Old)>>>(vec![Some((1, NEW))]));
    assert!(!decodes::<Result<Newtype<Old>, ()>>(Ok::<_, ()>(Newtype(NEW))));
    assert!(!decodes::<HashMap<Old, u8>>(HashMap::from([(NEW, 1)])));
    assert!(!decodes::<Adjacent<Old>>(Adjacent::Only(NEW)));

    assert!(decodes::<Flattened<Old>>(Flattened { inner: NEW }));
    assert!(decodes::<Untagged<Old>>(Untagged::Only(NEW)));
    assert!(decodes::<Tagged<Old>>(Tagged::Only(NEW)));

    assert!(!decodes::<Untagged<Strict>>(Untagged::Only(NEW)));
    assert!(!decodes::<Tagged<Strict>>(Tagged::Only(NEW)));
}
