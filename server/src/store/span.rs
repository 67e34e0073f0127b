//! Key ranges as pairs of comparable bounds.

use std::ops::Range;

use bytes::Bytes;

/// A range bound: a key, or the end of the keyspace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edge {
    /// A key.
    Key(Bytes),
    /// The end of the keyspace.
    End,
}

/// Converts a range in etcd's notation to bounds. An empty range ends at or before its start.
pub fn span(key: &Bytes, range_end: &Bytes) -> Range<Edge> {
    let end = match &range_end[..] {
        [] => return one_key(key),
        [0] => Edge::End,
        _ => Edge::Key(range_end.clone()),
    };
    Edge::Key(key.clone())..end
}

/// Returns the bounds of a single key.
pub fn one_key(key: &Bytes) -> Range<Edge> {
    let next = [key, &[0][..]].concat();
    Edge::Key(key.clone())..Edge::Key(next.into())
}
