//! Compares the shapes that were decoded with those that are encoded again.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::shape::Shape;

/// The limit of places, which only a recursive type can reach.
const PLACES_MAX: usize = 1024;
/// The memory limit of the distinct shapes at one place, beyond which the place is not checked. It
/// holds thousands of shapes, but maps whose keys are data can reach it.
const PLACE_BYTES_MAX: usize = 1 << 20;

/// The location of a map within a value. All elements of a collection have the same place.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// The path to the outermost buffered map. Further keys are not part of it, because the input
    /// does not distinguish fields from data.
    pub(super) path: Path,
    /// The number of enclosing maps.
    pub(super) depth: usize,
}

/// The FNV-1a hash of the concatenated names of fields and variants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Path(u64);

impl Path {
    pub(super) const ROOT: Self = Self(0xcbf2_9ce4_8422_2325);

    pub(super) fn join(self, name: &str) -> Self {
        let mix = |hash, byte| u64::wrapping_mul(hash ^ u64::from(byte), 0x0100_0000_01b3);
        Self(name.bytes().fold(self.0, mix))
    }
}

/// The shapes at each place that has a buffered map.
#[derive(Default)]
pub(crate) struct Tally(BTreeMap<Place, Shapes>);

impl Tally {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the shapes at `place`, which is added unless there are too many places.
    pub(super) fn add_place(&mut self, place: Place) -> Option<&mut Shapes> {
        if self.0.len() < PLACES_MAX {
            return Some(self.0.entry(place).or_default());
        }
        self.get(place)
    }

    pub(super) fn get(&mut self, place: Place) -> Option<&mut Shapes> {
        self.0.get_mut(&place)
    }

    pub(super) fn dropped_field(&self) -> Option<&str> {
        self.0.values().find_map(Shapes::dropped_field)
    }
}

/// The shapes at one place.
#[derive(Default)]
pub(super) struct Shapes {
    /// The name of the field that holds the variant of an internally tagged enum.
    pub(super) tag: Option<String>,
    counts: BTreeMap<Shape, Count>,
    bytes: usize,
}

#[derive(Default)]
struct Count {
    decoded: u64,
    encoded: u64,
    /// Whether a struct was encoded with this shape, rather than only collections.
    is_struct: bool,
    /// The fields that such structs have omitted because of `skip_serializing_if`.
    skipped: BTreeSet<&'static str>,
}

impl Shapes {
    pub(super) fn count_decoded(&mut self, shape: Shape) {
        if let Some(count) = self.count_of(shape) {
            count.decoded += 1;
        }
    }

    pub(super) fn count_encoded_struct(&mut self, shape: Shape, skipped: Vec<&'static str>) {
        if let Some(count) = self.count_of(shape) {
            count.encoded += 1;
            count.is_struct = true;
            count.skipped.extend(skipped);
        }
    }

    pub(super) fn count_encoded_collection(&mut self, shape: Shape) {
        if let Some(count) = self.count_of(shape) {
            count.encoded += 1;
        }
    }

    fn count_of(&mut self, shape: Shape) -> Option<&mut Count> {
        if self.bytes > PLACE_BYTES_MAX {
            self.counts.clear();
            return None;
        }
        let entry = self.counts.entry(shape.finish()?);
        if let Entry::Vacant(entry) = &entry {
            self.bytes += entry.key().bytes() + size_of::<Count>();
        }
        Some(entry.or_default())
    }

    /// Looks for a shape that has become rarer while a subset of it has become more frequent, and
    /// that has no harmless explanation.
    fn dropped_field(&self) -> Option<&str> {
        let missing = self.counts.iter().filter(|(_, count)| count.encoded < count.decoded);
        let inputs: Vec<_> = missing.map(|(shape, _)| shape).collect();
        let surplus = self.counts.iter().filter(|(_, count)| count.encoded > count.decoded);
        let outputs: Vec<_> = surplus
            .filter(|(_, count)| count.is_struct)
            .map(|(shape, count)| Surplus {
                shape,
                skipped: &count.skipped,
                has_new_names: !inputs.iter().any(|input| input.names().eq(shape.names())),
            })
            .collect();
        inputs.into_iter().find_map(|input| {
            let outputs = outputs.iter().filter(|output| output.shape.variant == input.variant);
            if outputs.clone().any(|output| output.may_preserve(input)) {
                return None;
            }
            let subsets = outputs.filter(|output| output.is_subset(input));
            subsets.min_by_key(|output| output.removed(input).count())?.removed(input).next()
        })
    }
}

/// The shape of a struct that was encoded more often than it was decoded.
#[derive(Clone, Copy)]
struct Surplus<'a> {
    shape: &'a Shape,
    skipped: &'a BTreeSet<&'static str>,
    /// Whether it differs from each missing shape in more than nil fields.
    has_new_names: bool,
}

impl<'a> Surplus<'a> {
    /// Returns whether this shape is `input` with added, skipped or renamed fields.
    fn may_preserve(self, input: &'a Shape) -> bool {
        let may_be_renamed = self.has_new_names
            && self.shape.names().count() == input.names().count()
            && !self.is_subset(input);
        self.removed(input).next().is_none() || may_be_renamed
    }

    fn is_subset(self, input: &Shape) -> bool {
        self.shape.difference(input).next().is_none()
    }

    fn removed(self, input: &'a Shape) -> impl Iterator<Item = &'a str> {
        input.difference(self.shape).filter(|name| !self.skipped.contains(name))
    }
}
