//! The `json` parser. It works on raw values, so that numbers keep their original digits.

use std::borrow::Cow;
use std::fmt;

use serde::Deserializer;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::QueryError;
use super::cursor::Cursor;
use super::entry::{Extracted, StageError};

/// The maximum nesting depth, which limits stack usage and how often a value is scanned.
const DEPTH_MAX: usize = 32;

/// The position of a value in an object or an array.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    /// A key of an object.
    Name(String),
    /// An index into an array.
    Index(usize),
}

/// A label name and the path of its value.
pub type Field = (String, Vec<Key>);

/// Parses a path such as `servers[0].headers["User-Agent"]`.
pub fn path(text: &str) -> Result<Vec<Key>, QueryError> {
    let mut rest = Cursor::new(text);
    let mut path = Vec::new();
    while path.len() <= DEPTH_MAX {
        if rest.skip("[") {
            path.push(match rest.string() {
                Ok(name) => Key::Name(name),
                Err(_) => Key::Index(rest.number("an index or a quoted key")?),
            });
            rest.expect("]")?;
        } else if path.is_empty() || rest.skip(".") {
            path.push(Key::Name(rest.name()?));
        } else {
            return rest.expect_end().map(|()| path);
        }
    }
    Err(QueryError::TooMany("keys in a JSON path", DEPTH_MAX))
}

/// Extracts `fields`, or all values outside of arrays if there are no `fields`.
pub fn extract(text: &str, fields: &[Field], out: &mut Extracted) -> Result<(), StageError> {
    if fields.is_empty() {
        return flatten(text, &mut String::new(), 0, out);
    }
    let all: Vec<_> = fields.iter().collect();
    let selected = select(text, &all, 0, out);
    if is_container(text.trim_start()) {
        fields.iter().try_for_each(|(name, _)| out.add(name, ""))?;
    }
    selected
}

fn flatten(
    object: &str,
    name: &mut String,
    depth: usize,
    out: &mut Extracted,
) -> Result<(), StageError> {
    if depth == DEPTH_MAX {
        return Err(StageError::TooDeep);
    }
    let prefix_length = name.len();
    for_each_member(object, |key, value| {
        let Key::Name(key) = key else {
            return Err(StageError::Json(serde::de::Error::custom(
                "expected an object",
            )));
        };
        name.truncate(prefix_length);
        if !name.is_empty() && !key.trim().is_empty() {
            name.push('_');
        }
        name.push_str(key.trim());
        match value.as_bytes() {
            [b'{', ..] => flatten(value, name, depth + 1, out),
            [b'[', ..] | b"null" => Ok(()),
            _ => out.add(name, &label_value(value)),
        }
    })
}

/// Extracts the `fields` whose first `depth` keys lead to `container`.
fn select(
    container: &str,
    fields: &[&Field],
    depth: usize,
    out: &mut Extracted,
) -> Result<(), StageError> {
    for_each_member(container, |key, value| {
        let matching = fields
            .iter()
            .copied()
            .filter(|(_, path)| path[depth] == key);
        let (leaves, nested): (Vec<_>, Vec<_>) =
            matching.partition(|(_, path)| path.len() == depth + 1);
        for (name, _) in leaves {
            out.add(name, &label_value(value))?;
        }
        if !nested.is_empty() && is_container(value) {
            select(value, &nested, depth + 1, out)?;
        }
        Ok(())
    })
}

fn is_container(value: &str) -> bool {
    value.starts_with(['{', '['])
}

fn label_value(value: &str) -> Cow<'_, str> {
    match value.as_bytes() {
        b"null" => "".into(),
        [b'"', ..] => serde_json::from_str(value).map_or(value.into(), Cow::Owned),
        _ => value.into(),
    }
}

/// Calls `visit` with the key and the JSON text of each member of an object or an array, up to the
/// first error. Like Loki, this ignores any text after the closing bracket.
pub fn for_each_member(
    container: &str,
    mut visit: impl FnMut(Key, &str) -> Result<(), StageError>,
) -> Result<(), StageError> {
    let mut visited = Ok(());
    let members = Members(|key, value: &RawValue| {
        if visited.is_ok() {
            visited = visit(key, value.get());
        }
    });
    serde_json::Deserializer::from_str(container).deserialize_any(members)?;
    visited
}

struct Members<F>(F);

impl<'de, F: FnMut(Key, &RawValue)> Visitor<'de> for Members<F> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<(), A::Error> {
        while let Some((name, value)) = object.next_entry()? {
            self.0(Key::Name(name), value);
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<(), A::Error> {
        let mut index = 0;
        while let Some(value) = array.next_element()? {
            self.0(Key::Index(index), value);
            index += 1;
        }
        Ok(())
    }
}
