//! Hashes a value through its `Serialize`, so that replicas can compare states and responses.
//!
//! Correct replicas iterate over a hash table in different orders, so the order of a map or a
//! sequence only counts if its type is known to keep one. No hash crate offers that for serde. Like
//! the encoding, the hash depends on the names of fields and variants, and not on the size of an
//! integer or on a wrapper such as `Some`.

use std::mem;

use serde::Serialize;
use serde::de::value::Error;

use super::depth::{MESSAGE_DEPTH_MAX, STATE_DEPTH_MAX, on_state_stack};
use super::path::Path;
use super::walk::{Group, Leaf, Sink, walk};

/// Returns the hash of a value, unless it cannot be serialized. It ignores the order of all maps
/// and sequences, because a response may list the keys of a hash table.
pub(crate) fn hash(value: &impl Serialize) -> Option<u64> {
    Some(walk(value, Hasher { hash: 0, subject: Subject::Response }, MESSAGE_DEPTH_MAX).ok()?.hash)
}

/// Like [`hash`], but includes the order of the collections that keep one.
pub(crate) fn ordered_hash(state: &impl Serialize) -> Option<u64> {
    let hasher = Hasher { hash: 0, subject: Subject::State };
    Some(on_state_stack(|| walk(state, hasher, STATE_DEPTH_MAX)).ok()?.hash)
}

/// Hashes the types and the structure of a value. It omits the contents of strings and bytes,
/// because a `Serialize` may fill them from a hash table.
pub(super) fn hash_kinds(value: &impl Serialize) -> Option<u64> {
    Some(walk(value, Hasher { hash: 0, subject: Subject::Kinds }, MESSAGE_DEPTH_MAX).ok()?.hash)
}

/// Hashes an ordered pair, by folding a product in half. The constants keep small numbers and text
/// from producing a factor of zero.
#[inline]
pub(crate) fn mix(first: u64, second: u64) -> u64 {
    let product =
        u128::from(first ^ 0x9e37_79b9_7f4a_7c15) * u128::from(second ^ 0xbf58_476d_1ce4_e5b9);
    product as u64 ^ (product >> 64) as u64
}

#[inline]
pub(super) fn hash_bytes(bytes: &[u8]) -> u64 {
    let (blocks, rest) = bytes.as_chunks();
    let mut last = [0; 16];
    last[..rest.len()].copy_from_slice(rest);
    let add = |hash: u64, block: &[u8; 16]| {
        let block = u128::from_le_bytes(*block);
        mix(block as u64, (block >> 64) as u64 ^ hash)
    };
    add(blocks.iter().fold(mix(bytes.len() as u64, 0), add), &last)
}

#[derive(Clone, Copy, PartialEq)]
enum Subject {
    State,
    Response,
    Kinds,
}

struct Hasher {
    /// The hash of the current element, or of the current key and its value.
    hash: u64,
    subject: Subject,
}

/// A group, which adds up the hashes of its elements.
#[derive(Default)]
struct Elements {
    sum: u64,
    /// The position of the last element, if the order counts.
    position: Option<u64>,
}

impl Sink for Hasher {
    type Open = Elements;

    #[inline]
    fn kind(&mut self, name: &'static str) {
        if self.subject == Subject::Kinds {
            self.hash = mix(self.hash, hash_bytes(name.as_bytes()));
        }
    }

    #[inline(always)]
    fn leaf(&mut self, leaf: Leaf<'_>, _: &Path) -> Result<(), Error> {
        let hash = match leaf {
            _ if self.subject == Subject::Kinds => return Ok(()),
            Leaf::Nil(somes) => mix(somes.into(), 0xc0),
            Leaf::Bool(value) => mix(value.into(), 0xc2),
            Leaf::Signed(value) => value as u64,
            Leaf::Unsigned(value) => value,
            Leaf::F32(value) => hash_float(value.into()),
            Leaf::F64(value) => hash_float(value),
            Leaf::Text(text) => hash_bytes(text.as_bytes()),
            Leaf::Bytes(bytes) => !hash_bytes(bytes),
        };
        self.hash = mix(self.hash, hash);
        Ok(())
    }

    #[inline]
    fn open(&mut self, group: Group, _: Option<usize>, _: &mut Path) -> Result<Elements, Error> {
        let is_ordered = match group {
            Group::List | Group::OrderedMap => self.subject == Subject::State,
            _ => group == Group::Tuple,
        };
        Ok(Elements { sum: mix(mem::take(&mut self.hash), 0), position: is_ordered.then_some(0) })
    }

    #[inline]
    fn end_value(&mut self, elements: &mut Elements) {
        elements.position = elements.position.map(|position| position + 1);
        // One product alone is almost linear, so that sums of small numbers would collide.
        let hash = mix(mem::take(&mut self.hash), elements.position.unwrap_or(0));
        elements.sum = elements.sum.wrapping_add(mix(hash, hash.rotate_left(32)));
    }

    #[inline]
    fn close(&mut self, elements: Elements, _: &Path) -> Result<(), Error> {
        self.hash = elements.sum;
        Ok(())
    }

    #[inline]
    fn packs(&self, _: usize) -> bool {
        self.subject != Subject::Response
    }

    #[inline]
    fn pack(&mut self, bytes: impl Iterator<Item = u8>) {
        if self.subject == Subject::State {
            self.hash = mix(self.hash, hash_bytes(&Vec::from_iter(bytes)).rotate_left(1));
        }
    }
}

/// The bits of a NaN are not deterministic.
#[inline]
fn hash_float(value: f64) -> u64 {
    if value.is_nan() { f64::NAN.to_bits() } else { value.to_bits() }
}

#[cfg(test)]
mod tests {
    use std::collections::{
        BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet, LinkedList, VecDeque,
    };

    use indexmap::{IndexMap, IndexSet};
    use serde::Serialize;

    use super::*;

    #[test]
    fn order_of_hash_tables_is_ignored() {
        let tables = || {
            let sets = (0..100_u64).map(|key| (key, (0..key).collect::<HashSet<_>>()));
            sets.collect::<HashMap<_, _>>()
        };
        assert_eq!(ordered_hash(&tables()), ordered_hash(&tables()));
        assert_eq!(hash(&Vec::from_iter(tables())), hash(&Vec::from_iter(tables())));
    }

    #[test]
    fn order_of_ordered_collections_counts_only_in_a_state() {
        fn has_order<C: FromIterator<(u8, u8)> + Serialize>() -> bool {
            let [one, other] =
                [[3, 1, 2], [3, 2, 1]].map(|keys| C::from_iter(keys.map(|key| (key, 0))));
            assert_eq!(hash(&one), hash(&other));
            ordered_hash(&one) != ordered_hash(&other)
        }
        assert!(has_order::<Vec<_>>() && has_order::<Box<[_]>>());
        assert!(has_order::<VecDeque<_>>() && has_order::<LinkedList<_>>());
        assert!(has_order::<IndexMap<_, _>>() && has_order::<IndexSet<_>>());
        assert!(!has_order::<BinaryHeap<_>>());
    }

    #[test]
    fn all_nans_are_equal() {
        assert_eq!(hash(&f64::NAN), hash(&-f64::NAN));
        assert_eq!(hash(&f32::NAN), hash(&f32::from_bits(0x7fc0_0001)));
    }

    #[test]
    fn different_values_have_different_hashes() {
        #[derive(Serialize)]
        enum Value {
            A,
            B,
            Text(String),
            Optional(Option<u8>),
            Pair(u8, u8),
            Fields { a: u8, b: u8 },
            Map(BTreeMap<u8, u8>),
            Nested(Vec<Vec<u8>>),
        }
        let mut values = vec![Value::A, Value::B, Value::Optional(None), Value::Optional(Some(0))];
        values.extend((0..20).map(|length| Value::Text("\0".repeat(length))));
        values
            .extend(["12345678abcdefgh", "abcdefgh12345678"].map(|text| Value::Text(text.into())));
        for (a, b) in [(0, 0), (0, 1), (1, 0), (1, 1), (0, 2)] {
            let map = Value::Map([(0, a), (1, b)].into());
            values.extend([Value::Pair(a, b), Value::Fields { a, b }, map]);
        }
        let lists: [&[&[u8]]; 6] =
            [&[], &[&[]], &[&[], &[]], &[&[1, 1]], &[&[1, 2], &[3]], &[&[1], &[2, 3]]];
        values.extend(lists.map(|lists| Value::Nested(lists.iter().map(|l| l.to_vec()).collect())));
        let hashes: BTreeSet<_> = values.iter().map(|value| hash(value).unwrap()).collect();
        assert_eq!(hashes.len(), values.len());
    }

    #[test]
    fn sets_with_equal_sums_have_different_hashes() {
        let triples =
            (0..64).flat_map(|a| (a..64).flat_map(move |b| (b..64).map(move |c| [a, b, c])));
        let hashes: Vec<_> = triples.map(|numbers: [u8; 3]| hash(&numbers.to_vec())).collect();
        assert_eq!(hashes.iter().collect::<HashSet<_>>().len(), hashes.len());
    }
}
