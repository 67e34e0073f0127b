//! Detects unknown fields in the values that serde buffers.
//!
//! For `tag`, `untagged` and `flatten`, serde copies a value into a private buffer and decodes the
//! copy, so the deserializer cannot observe that a field is ignored. It counts the fields by name
//! instead, and they are counted again in the decoded value. A field was dropped if its name has
//! become rarer. If a map has disappeared or another name has become more frequent, the type has
//! converted its data, as `alias` and `from` do, and that is accepted.

use std::collections::BTreeMap;
use std::{io, mem};

use serde::Serialize;
use serde::de::value::Error;

use super::path::{Path, locate};
use super::walk::{Group, Leaf, Sink, walk};

/// The counts for each outermost buffered value, by its path. Within that value, the input does not
/// distinguish fields from other keys, so maps are grouped only by their depth and their variant.
#[derive(Default)]
pub(super) struct Census(BTreeMap<Vec<&'static str>, BTreeMap<(usize, String), Maps>>);

/// The string keys of one map, and the variant if it is an enum with a `tag`.
#[derive(Default)]
pub(super) struct Fields {
    pub(super) list: Vec<(String, Field)>,
    pub(super) variant: String,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Field {
    /// Nil or skipped. Dropping such a field loses nothing.
    Omitted,
    /// A value that `skip_serializing_if` usually omits, such as zero or an empty list.
    Empty,
    #[default]
    Present,
}

impl Fields {
    /// Returns whether a map of this length may be a struct.
    pub(super) fn is_counted(length: usize) -> bool {
        length <= 256
    }
}

#[derive(Default)]
struct Maps {
    decoded: u64,
    encoded: u64,
    has_struct: bool,
    fields: BTreeMap<String, Count>,
}

/// How often a name was decoded, and how often it is encoded again.
#[derive(Default)]
struct Count {
    decoded: u64,
    decoded_empty: u64,
    in_structs: u64,
    in_collections: u64,
    omitted: u64,
}

impl Census {
    pub(super) fn count_decoded(&mut self, path: &Path, fields: Fields) {
        let Some(root) = path.buffered() else { return };
        let levels = self.0.entry(root.to_vec()).or_default();
        let maps = levels.entry((path.labels().len(), fields.variant)).or_default();
        maps.decoded += 1;
        for (name, field) in fields.list {
            let count = maps.fields.entry(name).or_default();
            count.decoded += u64::from(field != Field::Omitted);
            count.decoded_empty += u64::from(field == Field::Empty);
        }
    }

    /// Fails if `value` has dropped a field that was decoded.
    #[inline]
    pub(super) fn check(&mut self, value: &impl Serialize, depth_max: usize) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let recount = Recount { census: self, text: String::new(), field: Field::Present };
        // A value that can only be decoded, such as a former variant, has not shown a loss.
        walk(value, recount, depth_max).map_or(Ok(()), |recount| recount.census.verdict())
    }

    fn verdict(&self) -> io::Result<()> {
        for (root, levels) in &self.0 {
            if let Some(name) = levels.values().find_map(Maps::dropped_field) {
                return Err(locate(root, format!("unknown field `{name}`")));
            }
        }
        Ok(())
    }

    fn count_encoded(&mut self, path: &Path, fields: Fields, is_struct: bool) -> Option<()> {
        let levels = self.0.get_mut(path.buffered()?)?;
        let mut level = (path.labels().len(), fields.variant);
        if !levels.contains_key(&level) {
            level.1.clear();
        }
        let maps = levels.get_mut(&level)?;
        maps.encoded += 1;
        maps.has_struct |= is_struct;
        for (name, field) in fields.list {
            if is_struct || maps.fields.contains_key(&name) {
                let count = maps.fields.entry(name).or_default();
                match field {
                    Field::Omitted => count.omitted += 1,
                    _ if is_struct => count.in_structs += 1,
                    _ => count.in_collections += 1,
                }
            }
        }
        Some(())
    }
}

impl Maps {
    fn dropped_field(&self) -> Option<&String> {
        let has_gained = self.fields.values().any(|count| count.in_structs > count.decoded);
        if has_gained || self.encoded < self.decoded || !self.has_struct {
            return None;
        }
        let kept = |count: &Count| {
            count.in_structs + count.in_collections + count.omitted.min(count.decoded_empty)
        };
        self.fields.iter().find(|(_, count)| kept(count) < count.decoded).map(|(name, _)| name)
    }
}

/// Counts the fields of a decoded value.
struct Recount<'a> {
    census: &'a mut Census,
    /// The last value, if it was a string.
    text: String,
    field: Field,
}

impl Sink for Recount<'_> {
    /// The fields of a map that is counted, and whether it is a struct.
    type Open = Option<(Fields, bool)>;

    fn leaf(&mut self, leaf: Leaf<'_>, path: &Path) -> Result<(), Error> {
        self.text.clear();
        if let (Leaf::Text(text), Some(_)) = (leaf, path.buffered()) {
            self.text.push_str(text);
        }
        self.field = if let Leaf::Nil(0) = leaf { Field::Omitted } else { Field::Present };
        Ok(())
    }

    fn open(
        &mut self,
        group: Group,
        length: Option<usize>,
        path: &mut Path,
    ) -> Result<Self::Open, Error> {
        if let (None, [outer @ .., _]) = (path.buffered(), path.labels())
            && self.census.0.contains_key(outer)
        {
            path.mark_buffered();
        }
        let is_counted = group.has_keys() && length.is_none_or(Fields::is_counted);
        let is_struct = group == Group::Struct || length.is_none();
        Ok((is_counted && path.buffered().is_some()).then(|| (Fields::default(), is_struct)))
    }

    fn end_key(&mut self, open: &mut Self::Open) {
        if let Some((fields, _)) = open {
            fields.list.push((mem::take(&mut self.text), Field::Present));
        }
    }

    fn end_value(&mut self, open: &mut Self::Open) {
        let Some((Fields { list, variant }, _)) = open else { return };
        // Serde writes a tag first.
        if list.len() == 1 {
            *variant = mem::take(&mut self.text);
        }
        if let Some((_, field)) = list.last_mut() {
            *field = self.field;
        }
    }

    fn skip_field(&mut self, open: &mut Self::Open, name: &'static str) {
        if let Some((fields, _)) = open {
            fields.list.push((name.into(), Field::Omitted));
        }
    }

    fn close(&mut self, open: Self::Open, path: &Path) -> Result<(), Error> {
        if let Some((fields, is_struct)) = open {
            self.census.count_encoded(path, fields, is_struct);
        }
        self.leaf(Leaf::Bool(true), path)
    }
}
