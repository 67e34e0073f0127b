//! Detects unknown fields in the values that serde buffers.
//!
//! For `tag`, `untagged` and `flatten`, serde copies a value into a private buffer and decodes the
//! copy, so the deserializer cannot observe that a field is ignored. It counts the *shapes* of such
//! maps instead, which are their sets of keys, and the decoded value is counted again. A field was
//! dropped if a shape has become rarer, and a struct with a part of its keys more frequent.

use std::collections::{BTreeMap, BTreeSet};
use std::{io, mem};

use serde::Serialize;
use serde::de::value::Error;

use super::path::{Path, locate};
use super::walk::{Group, Leaf, Sink, walk};

/// A map with more keys holds data rather than fields, and is not counted.
pub(super) const FIELDS_MAX: usize = 256;
/// The limits beyond which nothing is counted. Only a recursive type has more paths, and only maps
/// whose keys are data have more shapes.
const PATHS_MAX: usize = 1024;
const SHAPES_MAX: usize = 4096;

/// The shapes by the path of the outermost buffered value. Within that value, the input does not
/// distinguish fields from other keys, so only their depth locates the maps.
#[derive(Default)]
pub(super) struct Census(BTreeMap<Vec<&'static str>, BTreeMap<usize, Shapes>>);

#[derive(Default)]
struct Shapes {
    /// The key whose value is the variant, if these maps are enums with a `tag`.
    tag: Option<String>,
    counts: BTreeMap<Shape, Count>,
}

#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    variant: Option<String>,
    /// The keys whose values are not nil. Dropping one of the others loses nothing.
    keys: BTreeSet<String>,
}

#[derive(Default)]
struct Count {
    /// How much more often the shape is encoded than it was decoded.
    surplus: i64,
    is_struct: bool,
    /// The fields that those structs have skipped, or that were nil.
    omitted: BTreeSet<String>,
}

/// A map that is being counted.
#[derive(Default)]
pub(super) struct Map {
    pub(super) keys: BTreeSet<String>,
    /// The key and the value that may be a tag.
    pub(super) tag: Option<(String, String)>,
    omitted: BTreeSet<String>,
    is_struct: bool,
}

impl Census {
    pub(super) fn count_decoded(&mut self, path: &Path, map: Map) {
        let Some(root) = path.buffered() else { return };
        if self.0.len() < PATHS_MAX || self.0.contains_key(root) {
            let shapes = self.0.entry(root.to_vec()).or_default().entry(path.depth()).or_default();
            // Deeper maps can have different types, which the output cannot distinguish.
            if shapes.counts.is_empty() && path.depth() == root.len() + 1 {
                shapes.tag = map.tag.clone().map(|(key, _)| key);
            }
            shapes.count(map, -1);
        }
    }

    /// Fails if `value` has dropped a field that was decoded.
    #[inline]
    pub(super) fn check(&mut self, value: &impl Serialize, depth_max: usize) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let recount = Recount { census: self, text: String::new(), is_nil: false };
        // A value that can only be decoded, such as a former variant, has not shown a loss.
        walk(value, recount, depth_max).map_or(Ok(()), |recount| recount.census.verdict())
    }

    fn verdict(&self) -> io::Result<()> {
        for (root, depths) in &self.0 {
            if let Some(name) = depths.values().find_map(Shapes::dropped_field) {
                return Err(locate(root, format!("unknown field `{name}`")));
            }
        }
        Ok(())
    }
}

impl Shapes {
    fn count(&mut self, Map { keys, tag, omitted, is_struct }: Map, change: i64) {
        let variant = tag.filter(|(key, _)| Some(key) == self.tag.as_ref()).map(|(_, name)| name);
        if keys.len() <= FIELDS_MAX && self.counts.len() < SHAPES_MAX {
            let count = self.counts.entry(Shape { variant, keys }).or_default();
            count.surplus += change;
            count.is_struct |= is_struct;
            count.omitted.extend(omitted);
        }
    }

    fn dropped_field(&self) -> Option<&String> {
        let inputs = self.counts.iter().filter(|(_, count)| count.surplus < 0);
        let mut inputs = inputs.take_while(|_| self.counts.len() < SHAPES_MAX);
        inputs.find_map(|(input, _)| {
            let mut dropped = None;
            for (output, count) in &self.counts {
                if count.surplus <= 0 || !count.is_struct || output.variant != input.variant {
                    continue;
                }
                // The input is explained if a struct has kept or renamed all its keys.
                let mut missing = input.keys.difference(&output.keys);
                let name = missing.find(|name| !count.omitted.contains(*name))?;
                if output.keys.len() == input.keys.len() {
                    return None;
                } else if output.keys.is_subset(&input.keys) {
                    dropped = dropped.max(Some((output.keys.len(), name)));
                }
            }
            dropped.map(|(_, name)| name)
        })
    }
}

/// Counts the shapes in a decoded value.
struct Recount<'a> {
    census: &'a mut Census,
    /// The last value, if it was a string.
    text: String,
    is_nil: bool,
}

impl Sink for Recount<'_> {
    /// A map that is counted, and its current key.
    type Open = Option<(Map, String)>;

    fn leaf(&mut self, leaf: Leaf<'_>, path: &Path) -> Result<(), Error> {
        self.text.clear();
        if let (Leaf::Text(text), Some(_)) = (leaf, path.buffered()) {
            self.text.push_str(text);
        }
        self.is_nil = matches!(leaf, Leaf::Nil(0));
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
        let is_counted =
            group.has_keys() && length <= Some(FIELDS_MAX) && path.buffered().is_some();
        let is_struct = group == Group::Struct || length.is_none();
        Ok(is_counted.then(|| (Map { is_struct, ..Map::default() }, String::new())))
    }

    fn end_key(&mut self, open: &mut Self::Open) {
        if let Some((_, key)) = open {
            *key = mem::take(&mut self.text);
        }
    }

    fn end_value(&mut self, open: &mut Self::Open) {
        let Some((map, key)) = open else { return };
        // Serde writes a tag first.
        map.tag.get_or_insert_with(|| (key.clone(), mem::take(&mut self.text)));
        if self.is_nil { &mut map.omitted } else { &mut map.keys }.insert(mem::take(key));
    }

    fn skip_field(&mut self, open: &mut Self::Open, name: &'static str) {
        if let Some((map, _)) = open {
            map.omitted.insert(name.into());
        }
    }

    fn close(&mut self, open: Self::Open, path: &Path) -> Result<(), Error> {
        if let (Some((map, _)), Some(root)) = (open, path.buffered())
            && let Some(shapes) =
                self.census.0.get_mut(root).and_then(|at| at.get_mut(&path.depth()))
        {
            shapes.count(map, 1);
        }
        self.leaf(Leaf::Bool(true), path)
    }
}
