//! Ranges of keys as pairs of edges, which can be compared.

use std::ops::Range;

use bytes::Bytes;

/// A key, or the end of all keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edge {
    /// A key.
    Key(Bytes),
    /// The end of all keys.
    End,
}

/// Returns the edges of a range in etcd's notation. An empty range ends where it begins, or before.
pub fn span(key: &Bytes, range_end: &Bytes) -> Range<Edge> {
    let end = match &range_end[..] {
        [] => return one_key(key),
        [0] => Edge::End,
        _ => Edge::Key(range_end.clone()),
    };
    Edge::Key(key.clone())..end
}

/// Returns the edges of a single key.
pub fn one_key(key: &Bytes) -> Range<Edge> {
    let next = [key, &[0][..]].concat();
    Edge::Key(key.clone())..Edge::Key(next.into())
}
