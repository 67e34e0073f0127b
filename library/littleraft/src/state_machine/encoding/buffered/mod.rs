//! Detects unknown fields in the values that serde buffers.
//!
//! For `tag`, `untagged` and `flatten`, serde copies a value into a private buffer and decodes the
//! copy, so [`strict`](super::strict) cannot observe that a field is ignored. The loss is found
//! afterwards instead:
//!
//! 1. [`input`] counts the *shape* of each buffered map, which is the set of its field names.
//! 2. If there was such a map, [`output`] encodes the decoded value without producing bytes, and
//!    counts the shapes at the same places.
//! 3. [`tally`] reports a field if a map has come out as a struct with only some of its fields.
//!
//! Memory use depends on the number of distinct shapes, and not on the number of values.
//!
//! # Limits
//!
//! The check compares only names, so it accepts whatever looks like a migration. It misses:
//!
//! - A new field that is `None`, or a new variant that is read as `#[serde(other)]`.
//! - An unknown field of a struct that also gains a field through `alias` or a default other than
//!   `None`, or that is inside a field or variant with another name.
//! - An unknown field if another type at the same [`Place`](tally::Place) has the same fields.
//! - Any field at a place that exceeds the limits in [`tally`].
//!
//! It rejects a buffered struct that drops a field on purpose and gains none: through `from` or
//! `skip_serializing`, or through a new `skip_serializing_if` on a value other than `None` if the
//! struct has or is a `flatten` field, for which serde does not report skipped fields.

pub(super) mod input;

mod output;
mod shape;
mod tally;

use serde::Serialize;

use self::tally::Tally;

/// Returns a field that `tally` has counted in the input, and that `value` has dropped.
pub(super) fn find_dropped_field<'a>(
    value: &impl Serialize,
    tally: &'a mut Tally,
) -> Option<&'a str> {
    if tally.is_empty() {
        return None;
    }
    // A value that can only be decoded, such as a former variant, is no evidence of a loss.
    output::count(value, tally).ok()?;
    tally.dropped_field()
}
