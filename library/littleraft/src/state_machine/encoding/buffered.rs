//! Detects unknown fields in the values that serde buffers.
//!
//! For `tag`, `untagged` and `flatten`, serde copies a value into a private buffer and decodes the
//! copy, so the deserializer cannot observe that a field is ignored. It counts the *shapes* of such
//! maps instead, which are their sets of keys, and the decoded value is counted again. A field was
//! dropped if a shape has become rarer, and a struct with a part of its keys more frequent.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::Serialize;
use serde::de::value::Error;

use super::hash::{hash_bytes, mix};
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
    /// The hash of the key whose value is the variant, if these maps are enums with a `tag`.
    tag: Option<u64>,
    /// The shapes by the hash of their variant and their keys.
    by_hash: BTreeMap<u64, Shape>,
}

#[derive(Default)]
struct Shape {
    variant: u64,
    /// The keys whose values are not nil. Dropping one of the others loses nothing.
    keys: BTreeSet<String>,
    /// How much more often the shape is encoded than it was decoded.
    surplus: i64,
    is_struct: bool,
    /// The fields that those structs have skipped, or that were nil.
    omitted: BTreeSet<String>,
}

/// A map that is being counted.
#[derive(Default)]
pub(super) struct Map {
    /// The keys of its shape, each followed by a zero, and the sum of their hashes.
    keys: String,
    hash: u64,
    /// The hashes of the key and the value that may be a tag.
    pub(super) tag: Option<(u64, u64)>,
    omitted: String,
    is_struct: bool,
}

impl Map {
    pub(super) fn add(&mut self, key: &str, is_nil: bool) {
        let keys = if is_nil { &mut self.omitted } else { &mut self.keys };
        keys.reserve(64);
        keys.extend([key, "\0"]);
        if !is_nil {
            self.hash = self.hash.wrapping_add(hash_bytes(key.as_bytes()));
        }
    }
}

impl Census {
    pub(super) fn count_decoded(&mut self, path: &Path, map: &Map) {
        let Some(root) = path.buffered() else { return };
        if !self.0.contains_key(root) && self.0.len() < PATHS_MAX {
            self.0.insert(root.to_vec(), BTreeMap::new());
        }
        let Some(depths) = self.0.get_mut(root) else { return };
        // Deeper maps can have different types, which the output cannot distinguish.
        let tag = map.tag.filter(|_| path.depth() == root.len() + 1).map(|(key, _)| key);
        let new = || Shapes { tag, by_hash: BTreeMap::new() };
        depths.entry(path.depth()).or_insert_with(new).count(map, -1);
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
    fn count(&mut self, map: &Map, change: i64) {
        if self.by_hash.len() == SHAPES_MAX || map.keys.matches('\0').nth(FIELDS_MAX).is_some() {
            return;
        }
        let variant = map.tag.filter(|(key, _)| Some(*key) == self.tag).map_or(0, |(_, name)| name);
        let shape = self.by_hash.entry(mix(variant, map.hash)).or_insert_with(|| {
            let keys = map.keys.split_terminator('\0').map(String::from).collect();
            Shape { variant, keys, ..Shape::default() }
        });
        shape.surplus += change;
        if map.is_struct {
            shape.is_struct = true;
            shape.omitted.extend(map.omitted.split_terminator('\0').map(String::from));
        }
    }

    fn dropped_field(&self) -> Option<&String> {
        if self.by_hash.len() == SHAPES_MAX {
            return None;
        }
        self.by_hash.values().filter(|input| input.surplus < 0).find_map(|input| {
            let mut dropped = None;
            for output in self.by_hash.values() {
                if output.surplus <= 0 || !output.is_struct || output.variant != input.variant {
                    continue;
                }
                // The input is explained if a struct has kept or renamed all its keys.
                let mut missing = input.keys.difference(&output.keys);
                let name = missing.find(|name| !output.omitted.contains(*name))?;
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
            key.clone_from(&self.text);
        }
    }

    fn end_value(&mut self, open: &mut Self::Open) {
        let Some((map, key)) = open else { return };
        // Serde writes a tag first.
        map.tag
            .get_or_insert_with(|| (hash_bytes(key.as_bytes()), hash_bytes(self.text.as_bytes())));
        map.add(key, self.is_nil);
    }

    fn skip_field(&mut self, open: &mut Self::Open, name: &'static str) {
        if let Some((map, _)) = open {
            map.add(name, true);
        }
    }

    fn close(&mut self, open: Self::Open, path: &Path) -> Result<(), Error> {
        if let (Some((map, _)), Some(root)) = (open, path.buffered())
            && let Some(shapes) =
                self.census.0.get_mut(root).and_then(|at| at.get_mut(&path.depth()))
        {
            shapes.count(&map, 1);
        }
        self.leaf(Leaf::Bool(true), path)
    }
}
