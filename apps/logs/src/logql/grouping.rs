//! The `by` and `without` clauses of aggregations.

use std::collections::BTreeSet;

use super::cursor::Cursor;
use super::{Entry, QueryError};
use crate::line::Labels;

/// The labels by which series are grouped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// Only these labels.
    By(BTreeSet<String>),
    /// All labels except these.
    Without(BTreeSet<String>),
}

impl Grouping {
    /// Returns the grouping by all labels.
    pub fn by_all() -> Self {
        Self::Without(BTreeSet::new())
    }

    /// Returns the grouping that merges all series.
    pub fn by_none() -> Self {
        Self::By(BTreeSet::new())
    }

    pub(super) fn take(rest: &mut Cursor<'_>) -> Result<Option<Self>, QueryError> {
        let group = if rest.skip_word("by") {
            Self::By
        } else if rest.skip_word("without") {
            Self::Without
        } else {
            return Ok(None);
        };
        rest.expect("(")?;
        let mut names = BTreeSet::new();
        while !rest.skip(")") {
            if !names.is_empty() && !rest.skip(",") {
                return Err(rest.expected("a comma or )"));
            }
            names.insert(rest.name()?);
        }
        Ok(Some(group(names)))
    }

    /// Returns whether the grouping includes a label.
    pub fn includes(&self, name: &str) -> bool {
        match self {
            Self::By(names) => names.contains(name),
            Self::Without(names) => !names.contains(name),
        }
    }

    /// Returns the grouping key for a label set.
    pub fn key(&self, labels: &Labels) -> Labels {
        labels.filter(|name| self.includes(name))
    }

    /// Returns the grouping key for an entry. As in Loki, an empty label differs from a missing
    /// one.
    pub fn entry_key(&self, entry: &Entry<'_>) -> Labels {
        let label = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        match self {
            Self::By(names) => names
                .iter()
                .filter_map(|name| Some(label((name, entry.get(name)?))))
                .collect(),
            Self::Without(_) => entry
                .labels()
                .filter(|(name, _)| self.includes(name))
                .map(label)
                .collect(),
        }
    }

    /// Returns the grouping by the labels that both groupings include.
    pub(super) fn intersection(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::Without(one), Self::Without(other)) => Self::Without(one | other),
            (Self::By(names), other) | (other, Self::By(names)) => Self::By(
                names
                    .iter()
                    .filter(|name| other.includes(name))
                    .cloned()
                    .collect(),
            ),
        }
    }
}
