//! The position in a value, which limits its nesting and locates an error.

use std::fmt::Display;
use std::io;

use serde::de::Error as _;
use serde::de::value::Error;
use smallvec::SmallVec;

/// The label of an element of a sequence, and of a value in a map.
pub(super) const ELEMENT: &str = "*";
/// The label of a key in a map.
pub(super) const KEY: &str = "(key)";
/// The labels of the first elements of a tuple.
pub(super) const POSITIONS: &[&str] = &["0", "1", "2", "3", "4", "5", "6", "7"];

/// The limit of `Some`s and newtypes around one value. They add no level to the encoding, so the
/// limit of levels does not end a type that consists only of them.
const WRAPPERS_MAX: u8 = 32;
/// The number of labels that an error shows.
const SHOWN_MAX: usize = 16;

/// The label of the current value in each enclosing array or map, such as the name of its field.
/// After an error, it remains at the value that has failed.
#[derive(Default)]
pub(super) struct Path {
    labels: SmallVec<[&'static str; 8]>,
    pub(super) depth_max: usize,
    wrappers: u8,
    /// The number of labels that lead to the outermost [buffered](super::buffered) value.
    buffered: Option<usize>,
}

impl Path {
    #[inline]
    pub(super) fn new(depth_max: usize) -> Self {
        Self { depth_max, ..Self::default() }
    }

    #[inline]
    pub(super) fn labels(&self) -> &[&'static str] {
        &self.labels
    }

    #[inline]
    pub(super) fn depth(&self) -> usize {
        self.labels.len()
    }

    /// Begins an array or a map.
    #[inline]
    pub(super) fn enter(&mut self) -> Result<(), Error> {
        if self.labels.len() == self.depth_max {
            return Err(too_deep(self.depth_max, "levels"));
        }
        self.labels.push(ELEMENT);
        Ok(())
    }

    #[inline]
    pub(super) fn leave(&mut self) {
        self.labels.pop();
        self.buffered.take_if(|length| *length == self.labels.len());
    }

    /// Begins a key or a value in the innermost array or map.
    #[inline]
    pub(super) fn set(&mut self, label: &'static str) {
        self.wrappers = 0;
        if let Some(last) = self.labels.last_mut() {
            *last = label;
        }
    }

    /// Begins a `Some` or a newtype.
    #[inline]
    pub(super) fn wrap(&mut self) -> Result<(), Error> {
        if self.wrappers == WRAPPERS_MAX {
            return Err(too_deep(WRAPPERS_MAX.into(), "`Some`s and newtypes"));
        }
        self.wrappers += 1;
        Ok(())
    }

    /// Records that serde buffers the innermost array or map.
    pub(super) fn mark_buffered(&mut self) {
        self.buffered.get_or_insert(self.labels.len() - 1);
    }

    /// Returns the path of the outermost buffered value, if the current value is inside one.
    #[inline]
    pub(super) fn buffered(&self) -> Option<&[&'static str]> {
        self.buffered.map(|length| &self.labels[..length])
    }
}

/// Adds the path of a value to its error.
pub(super) fn locate(labels: &[&str], error: impl Display) -> io::Error {
    let Some(last) = labels.iter().rposition(|label| ![ELEMENT, KEY].contains(label)) else {
        return io::Error::other(error.to_string());
    };
    let shown = labels[..SHOWN_MAX.min(last + 1)].join(".");
    let rest = if last < SHOWN_MAX { "" } else { "..." };
    io::Error::other(format!("{error} (at `{shown}{rest}`)"))
}

#[cold]
fn too_deep(limit: usize, unit: &str) -> Error {
    Error::custom(format_args!("a value is inside more than {limit} {unit}"))
}
