//! The field names of a map or struct.

use std::borrow::Cow;

/// A map with more keys holds data rather than fields, and is not counted.
const FIELDS_MAX: usize = 256;

/// The string keys of a map, and the variant if the map is an internally tagged enum.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape {
    pub(super) variant: Option<String>,
    fields: Vec<Field>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Field {
    name: Cow<'static, str>,
    is_nil: bool,
}

impl Shape {
    pub(super) fn push(&mut self, name: Cow<'static, str>) {
        if self.fields.len() <= FIELDS_MAX {
            self.fields.push(Field { name, is_nil: false });
        }
    }

    /// Records that the value of the last field is nil.
    pub(super) fn set_nil(&mut self) {
        if let Some(field) = self.fields.last_mut() {
            field.is_nil = true;
        }
    }

    /// Makes the shape independent of the order of its fields. Returns `None` if it has too many.
    pub(super) fn finish(mut self) -> Option<Self> {
        self.fields.sort_unstable();
        (self.fields.len() <= FIELDS_MAX).then_some(self)
    }

    pub(super) fn last_name(&self) -> Option<&str> {
        self.fields.last().map(|field| &*field.name)
    }

    /// Returns the names of the fields that are not nil.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().filter(|field| !field.is_nil).map(|field| &*field.name)
    }

    /// Returns the names of the fields that are not nil, and that `other` lacks.
    pub(super) fn difference<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        self.names().filter(|name| other.fields.iter().all(|field| field.name != *name))
    }

    /// Returns the approximate memory use.
    pub(super) fn bytes(&self) -> usize {
        let fields = self.fields.iter().map(|field| size_of::<Field>() + field.name.len());
        size_of::<Self>() + self.variant.as_ref().map_or(0, String::len) + fields.sum::<usize>()
    }
}
