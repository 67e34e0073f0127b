//! Tracks the decoder's position, and counts the shapes of the maps that serde buffers.
//!
//! A map is buffered if its keys are decoded with `deserialize_any`, or if it has flattened fields,
//! in which case it is decoded with `deserialize_map` but its keys with `deserialize_identifier`.
//! All maps inside it are counted too.

use std::mem;
use std::ops::Range;

use super::shape::Shape;
use super::tally::{Path, Place, Tally};

/// The initial capacity for names, with which a typical command needs only one allocation.
const NAMES_BYTES: usize = 64;

/// The method of `Deserializer` with which a type has requested a value.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Method {
    Any,
    Identifier,
    Map,
    Other,
}

/// The relation of a value to the innermost map.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Role {
    Key,
    Value,
    Other,
}

/// The state of one decoder.
#[derive(Default)]
pub(crate) struct Input {
    /// The concatenated names of the fields and variants that lead to the current value.
    names: String,
    /// The name in `names` that was read last.
    last_name: Range<usize>,
    level: Level,
    /// The open maps that are buffered, from the outermost to the innermost.
    buffered: Vec<BufferedMap>,
    tally: Tally,
}

/// The innermost map or enum.
#[derive(Clone, Copy, Default)]
pub(crate) struct Level {
    /// The number of maps and enums that are open.
    depth: usize,
    /// The length of `Input::names` without and with the current key.
    name_start: usize,
    name_end: usize,
    /// Whether the map was requested with `deserialize_map`.
    is_map: bool,
}

struct BufferedMap {
    place: Place,
    shape: Shape,
    tag: Option<String>,
    /// Whether this is a unit variant, which is encoded as a string and therefore not counted.
    is_unit_variant: bool,
}

impl Input {
    /// Begins a map or an enum, and returns the argument for [`leave`](Self::leave).
    #[inline]
    pub(crate) fn enter(&mut self, method: Method) -> Level {
        let Level { depth, name_end, .. } = self.level;
        if let Some(outer) = self.buffered.last() {
            self.begin_buffered(Place { path: outer.place.path, depth });
        }
        let is_map = method == Method::Map;
        let inner = Level { depth: depth + 1, name_start: name_end, name_end, is_map };
        mem::replace(&mut self.level, inner)
    }

    #[inline]
    pub(crate) fn leave(&mut self, outer: Level) {
        self.level = outer;
        if !self.buffered.is_empty() {
            self.end_buffered();
        }
    }

    #[inline(always)]
    pub(crate) fn handle_string(&mut self, text: &str, role: Role, method: Method) {
        if method == Method::Identifier {
            self.set_name(text, role);
        }
        let is_flattened = method == Method::Identifier && self.level.is_map;
        if method == Method::Any || is_flattened || !self.buffered.is_empty() {
            self.handle_buffered_string(text, role, method);
        }
    }

    #[inline]
    pub(crate) fn handle_nil(&mut self, role: Role) {
        if let (Some(map), Role::Value) = (self.buffered.last_mut(), role) {
            map.shape.set_nil();
        }
    }

    #[inline]
    pub(crate) fn handle_unit_variant(&mut self) {
        if let Some(map) = self.buffered.last_mut() {
            map.is_unit_variant = true;
        }
    }

    /// Returns the name of the field or variant that was read last, and an empty string next time.
    pub(crate) fn take_last_name(&mut self) -> &str {
        &self.names[mem::take(&mut self.last_name)]
    }

    pub(crate) fn tally(&mut self) -> &mut Tally {
        &mut self.tally
    }

    #[inline(always)]
    fn set_name(&mut self, name: &str, role: Role) {
        let start = if role == Role::Key { self.level.name_start } else { self.level.name_end };
        self.names.truncate(start);
        if self.names.capacity() == 0 {
            self.names = String::with_capacity(NAMES_BYTES);
        }
        self.names.push_str(name);
        self.last_name = start..self.names.len();
        if role == Role::Key {
            self.level.name_end = self.names.len();
        }
    }

    #[cold]
    fn handle_buffered_string(&mut self, text: &str, role: Role, method: Method) {
        if role == Role::Key && self.buffered.is_empty() {
            let path = Path::ROOT.join(&self.names[..self.level.name_start]);
            self.begin_buffered(Place { path, depth: self.level.depth - 1 });
        }
        let Some(map) = self.buffered.last_mut() else {
            return;
        };
        if role == Role::Key {
            map.shape.push(text.to_owned().into());
        } else if role == Role::Value && method == Method::Identifier {
            map.tag = map.shape.last_name().map(str::to_owned);
            map.shape.variant = Some(text.to_owned());
        }
    }

    #[cold]
    fn begin_buffered(&mut self, place: Place) {
        let shape = Shape::default();
        self.buffered.push(BufferedMap { place, shape, tag: None, is_unit_variant: false });
    }

    #[cold]
    fn end_buffered(&mut self) {
        if let Some(BufferedMap { place, shape, tag, is_unit_variant: false }) = self.buffered.pop()
            && let Some(shapes) = self.tally.add_place(place)
        {
            shapes.tag = shapes.tag.take().or(tag);
            shapes.count_decoded(shape);
        }
    }
}
