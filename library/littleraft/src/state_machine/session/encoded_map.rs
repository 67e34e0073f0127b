//! A map that keeps its encoding, because a durable state machine stores all sessions in each
//! commit, although few of them have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Deref;

use bytes::BytesMut;
use littleraft_core::Codec;
use minicbor::encode::{Encode, Encoder, Error, Write};

/// A `BTreeMap`, with the same encoding.
#[derive(Clone, Debug, Default)]
pub(super) struct EncodedMap<V> {
    map: BTreeMap<u64, V>,
    /// The encoding at the last [refresh](Self::refresh), and the keys that have changed since.
    cache: Option<(Pairs, BTreeSet<u64>)>,
}

/// Encoded keys and values, in the order of the keys.
#[derive(Clone, Debug, Default)]
struct Pairs {
    bytes: BytesMut,
    /// The key and the size of each pair.
    sizes: Vec<(u64, usize)>,
}

impl<V> EncodedMap<V> {
    pub(super) fn new(map: BTreeMap<u64, V>) -> Self {
        Self { map, cache: None }
    }

    pub(super) fn insert(&mut self, key: u64, value: V) {
        self.change(key).insert(key, value);
    }

    pub(super) fn get_mut(&mut self, key: u64) -> Option<&mut V> {
        self.change(key).get_mut(&key)
    }

    pub(super) fn remove(&mut self, key: u64) -> Option<V> {
        self.change(key).remove(&key)
    }

    /// Returns the size of the pairs at the last [refresh](Self::refresh).
    pub(super) fn encoded_bytes(&self) -> usize {
        self.cache.as_ref().map_or(0, |(pairs, _)| pairs.bytes.len())
    }

    fn change(&mut self, key: u64) -> &mut BTreeMap<u64, V> {
        if let Some((_, changed)) = &mut self.cache {
            changed.insert(key);
        }
        &mut self.map
    }
}

impl<V: Codec> EncodedMap<V> {
    /// Encodes the pairs that have changed, so that encoding the map only copies bytes.
    pub(super) fn refresh(&mut self) {
        let all = || (Pairs::default(), self.map.keys().copied().collect());
        let (pairs, changed) = self.cache.get_or_insert_with(all);
        if !changed.is_empty() {
            *pairs = pairs.merge(mem::take(changed), &self.map);
        }
    }
}

impl Pairs {
    /// Returns a copy in which the `changed` keys have their values in `map`.
    fn merge<V: Codec>(&self, changed: BTreeSet<u64>, map: &BTreeMap<u64, V>) -> Self {
        let mut merged = Self {
            bytes: BytesMut::with_capacity(self.bytes.len() + self.bytes.len() / 8),
            sizes: Vec::with_capacity(map.len()),
        };
        let (mut bytes, mut sizes) = (&self.bytes[..], &self.sizes[..]);
        for key in changed {
            let (before, rest) = sizes.split_at(sizes.partition_point(|(old, _)| *old < key));
            let length = before.iter().map(|(_, size)| size).sum();
            merged.extend(&bytes[..length], before);
            (bytes, sizes) = match rest {
                [(old, size), rest @ ..] if *old == key => (&bytes[length + size..], rest),
                _ => (&bytes[length..], rest),
            };
            if let Some(value) = map.get(&key) {
                merged.push(key, value);
            }
        }
        merged.extend(bytes, sizes);
        merged
    }

    fn extend(&mut self, bytes: &[u8], sizes: &[(u64, usize)]) {
        self.bytes.extend_from_slice(bytes);
        self.sizes.extend_from_slice(sizes);
    }

    fn push(&mut self, key: u64, value: &impl Codec) {
        let start = self.bytes.len();
        Codec::encode(&key, &mut self.bytes);
        value.encode(&mut self.bytes);
        self.sizes.push((key, self.bytes.len() - start));
    }
}

impl<C, V: Encode<C>> Encode<C> for EncodedMap<V> {
    fn encode<W: Write>(
        &self,
        out: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), Error<W::Error>> {
        match &self.cache {
            Some((pairs, changed)) if changed.is_empty() => {
                let out = out.map(pairs.sizes.len() as u64)?.writer_mut();
                out.write_all(&pairs.bytes).map_err(Error::write)
            }
            _ => out.encode_with(&self.map, context)?.ok(),
        }
    }
}

impl<V> Deref for EncodedMap<V> {
    type Target = BTreeMap<u64, V>;

    fn deref(&self) -> &Self::Target {
        &self.map
    }
}

impl<V: PartialEq> PartialEq for EncodedMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.map == other.map
    }
}

impl<V: Eq> Eq for EncodedMap<V> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_that_of_the_plain_map_after_any_changes() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut map = EncodedMap::new(BTreeMap::from([(7, 7_u64)]));
        for _ in 0..10_000 {
            let (key, value) = (random.u64(..40), random.u64(..) >> random.u32(..64));
            match random.u8(..4) {
                0 => map.insert(key, value),
                1 => map.get_mut(key).into_iter().for_each(|old| *old = value),
                2 => _ = map.remove(key),
                _ => map.refresh(),
            }
            let encoded = minicbor::to_vec(&map).unwrap();
            assert_eq!(encoded, minicbor::to_vec(&*map).unwrap());
        }
    }
}
