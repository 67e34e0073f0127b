//! The in-memory index of all keys and their versions. It is rebuilt from disk at startup.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use littleraft_api::mvccpb::KeyValue;

use super::record::{Record, Revision};

/// An index entry for one version of a key. It holds the fields of the record other than the key
/// and the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The revision of the write, stored as two fields because a [`Revision`] would add eight bytes
    /// of padding.
    main: i64,
    sub: u32,
    /// The size of the record for quota purposes.
    pub bytes: u32,
    /// The revision at which the key was last created; 0 for a tombstone.
    pub create: i64,
    /// The number of writes since the key was created; 0 for a tombstone.
    pub version: i64,
    /// The attached lease, or 0.
    lease: i64,
}

impl Version {
    /// Creates the version for `record`.
    pub fn of(revision: Revision, record: &Record) -> Self {
        Self {
            main: revision.main,
            sub: revision.sub,
            bytes: u32::try_from(record.bytes()).unwrap_or(u32::MAX),
            create: record.create,
            version: record.version,
            lease: record.lease,
        }
    }

    /// Returns the revision of the write, which is also the key of its record.
    pub fn revision(&self) -> Revision {
        Revision { main: self.main, sub: self.sub }
    }

    /// Returns this version of `key` as a `KeyValue` with an empty value.
    pub fn without_value(&self, key: Bytes) -> KeyValue {
        KeyValue {
            key,
            create_revision: self.create,
            mod_revision: self.main,
            version: self.version,
            value: Bytes::new(),
            lease: self.lease,
        }
    }

    fn is_tombstone(&self) -> bool {
        self.version == 0
    }
}

/// A range of keys in etcd's notation.
#[derive(Clone, Copy, Debug)]
pub struct KeyRange<'a> {
    /// The first key.
    pub key: &'a [u8],
    /// The exclusive end of the range. If empty, the range contains only `key`. A single zero byte
    /// means all keys from `key` onward.
    pub end: &'a [u8],
}

impl<'a> KeyRange<'a> {
    /// Creates the range from `key` to `end`.
    pub fn new(key: &'a [u8], end: &'a [u8]) -> Self {
        Self { key, end }
    }

    /// Returns whether `key` is in the range.
    pub fn contains(self, key: &[u8]) -> bool {
        self.bounds().is_some_and(|bounds| RangeBounds::<[u8]>::contains(&bounds, key))
    }

    /// Returns the bounds for a map lookup, or `None` if the range is empty. `BTreeMap::range`
    /// panics if the start is after the end.
    fn bounds(self) -> Option<(Bound<&'a [u8]>, Bound<&'a [u8]>)> {
        let up_to = match self.end {
            [] => Bound::Included(self.key),
            [0] => Bound::Unbounded,
            end if end <= self.key => return None,
            end => Bound::Excluded(end),
        };
        Some((Bound::Included(self.key), up_to))
    }
}

/// The versions of a key, oldest first.
type Versions = VecDeque<Version>;

/// The versions of all keys.
///
/// Invariant: every key has at least one version, and its revisions are increasing.
#[derive(Debug, Default)]
pub struct Index {
    keys: BTreeMap<Box<[u8]>, Versions>,
    /// The keys that have obsolete versions, ordered by the first compaction revision that makes
    /// one of their versions obsolete. This lets a compaction visit only the keys that were
    /// written. A stale entry is harmless, because the compaction finds nothing to remove for that
    /// key.
    obsolete: BTreeSet<(i64, Box<[u8]>)>,
    live_keys: u64,
}

impl Index {
    /// Returns the number of keys whose newest version is not a tombstone.
    pub fn live_keys(&self) -> u64 {
        self.live_keys
    }

    /// Adds the newest version of a key.
    pub fn push(&mut self, key: &[u8], version: Version) {
        let versions = match self.keys.get_mut(key) {
            Some(versions) => versions,
            None => self.keys.entry(key.into()).or_default(),
        };
        let latest = versions.back();
        assert!(latest.is_none_or(|latest| latest.revision() < version.revision()));
        if versions.is_empty() {
            // Most keys have only one version.
            versions.reserve_exact(1);
        }
        self.live_keys -= u64::from(is_live(versions));
        add(versions, version, key, &mut self.obsolete);
        self.live_keys += u64::from(is_live(versions));
    }

    /// Adds a tombstone, created by `tombstone`, to each live key in a range.
    pub fn delete(&mut self, range: KeyRange<'_>, mut tombstone: impl FnMut(&[u8]) -> Version) {
        let bounds = range.bounds();
        let found = bounds.map(|bounds| self.keys.range_mut::<[u8], _>(bounds));
        for (key, versions) in found.into_iter().flatten() {
            if is_live(versions) {
                // Deleted keys are rarely re-created, so do not reserve extra capacity.
                versions.reserve_exact(1);
                add(versions, tombstone(key), key, &mut self.obsolete);
                self.live_keys -= 1;
            }
        }
    }

    /// Removes the newest version of a key, which must be at `revision`.
    pub fn pop(&mut self, key: &[u8], revision: Revision) -> Version {
        let versions = self.keys.get_mut(key).expect("popped key should exist");
        self.live_keys -= u64::from(is_live(versions));
        let version = versions.pop_back().expect("key should have a version");
        self.live_keys += u64::from(is_live(versions));
        assert_eq!(version.revision(), revision, "only the latest version can be popped");
        if versions.is_empty() {
            self.keys.remove(key);
        }
        version
    }

    /// Returns the version of `key` that is current at `revision`, or `None` if the key does not
    /// exist at that revision.
    pub fn at(&self, key: &[u8], revision: i64) -> Option<Version> {
        version_at(self.keys.get(key)?, revision)
    }

    /// Returns all keys of a range that exist at `revision`, in order.
    pub fn range<'a>(
        &'a self,
        range: KeyRange<'_>,
        revision: i64,
    ) -> impl Iterator<Item = (&'a [u8], Version)> {
        self.all(range)
            .filter_map(move |(key, versions)| Some((&key[..], version_at(versions, revision)?)))
    }

    /// Returns the number of keys that a range scan visits, up to `max_count`. A deleted key is
    /// counted only until its deletion is compacted. After the compaction, some replicas may have
    /// removed the key while others have not, so counting the key would give different results on
    /// different replicas.
    pub fn count(&self, range: KeyRange<'_>, compacted: i64, max_count: u64) -> u64 {
        let is_counted = |versions: &Versions| {
            let latest = versions.back();
            latest.is_some_and(|version| !version.is_tombstone() || version.main > compacted)
        };
        let counted = self.all(range).filter(|(_, versions)| is_counted(versions));
        counted.take(usize::try_from(max_count).unwrap_or(usize::MAX)).count() as u64
    }

    fn all(&self, range: KeyRange<'_>) -> impl Iterator<Item = (&Box<[u8]>, &Versions)> {
        let bounds = range.bounds();
        let found = bounds.map(|bounds| self.keys.range::<[u8], _>(bounds));
        found.into_iter().flatten()
    }

    /// Returns the versions in a range written from revision `from` through `up_to`, oldest first.
    /// Returns `None` if that involves more than `max_count` keys and versions.
    pub fn written(
        &self,
        range: KeyRange<'_>,
        from: i64,
        up_to: i64,
        max_count: usize,
    ) -> Option<Vec<Version>> {
        let mut found = Vec::new();
        let mut count = 0;
        for (_, versions) in self.all(range) {
            let end = count_up_to(versions, up_to);
            let first = count_up_to(versions, from - 1).min(end);
            count += 1 + end - first;
            if count > max_count {
                return None;
            }
            found.extend(versions.range(first..end));
        }
        found.sort_unstable_by_key(Version::revision);
        Some(found)
    }

    /// Returns the versions visible to reads from revision `from` through `up_to`, in key order.
    pub fn visible(&self, from: i64, up_to: i64) -> impl Iterator<Item = Revision> {
        self.keys.values().flat_map(move |versions| {
            let visible = versions.range(obsolete(versions, from)..count_up_to(versions, up_to));
            visible.map(Version::revision)
        })
    }

    /// Drops the versions that are invisible to reads and watches from `revision` onward, and calls
    /// `dropped` for each dropped version.
    ///
    /// For each key, only the latest version at or before `revision` is kept. That version is also
    /// dropped if it is a tombstone older than `revision`. The method stops once the number of
    /// visited keys and dropped versions reaches `max_count`, and returns the revision up to which
    /// compaction is complete.
    pub fn compact(
        &mut self,
        revision: i64,
        max_count: usize,
        mut dropped: impl FnMut(&Version),
    ) -> i64 {
        let mut count = 0;
        while let Some((first, key)) = self.obsolete.pop_first() {
            if first > revision || count >= max_count {
                self.obsolete.insert((first, key));
                return revision.min(first - 1);
            }
            count += 1;
            let Some(versions) = self.keys.get_mut(&key) else {
                continue;
            };
            let obsolete = obsolete(versions, revision);
            count += obsolete;
            for version in versions.drain(..obsolete) {
                dropped(&version);
            }
            if versions.capacity() > 4 * versions.len() {
                versions.shrink_to(2 * versions.len());
            }
            if let Some(next) = first_obsolete(versions) {
                self.obsolete.insert((next, key));
            } else if versions.is_empty() {
                self.keys.remove(&key);
            }
        }
        revision
    }
}

/// Appends a version of `key` and records when a compaction must visit the key.
fn add(
    versions: &mut Versions,
    version: Version,
    key: &[u8],
    obsolete: &mut BTreeSet<(i64, Box<[u8]>)>,
) {
    let before = first_obsolete(versions);
    versions.push_back(version);
    let after = first_obsolete(versions);
    if let Some(first) = after.filter(|_| after != before) {
        obsolete.insert((first, key.into()));
    }
}

fn is_live(versions: &Versions) -> bool {
    versions.back().is_some_and(|latest| !latest.is_tombstone())
}

fn version_at(versions: &Versions, revision: i64) -> Option<Version> {
    // Fast path: nearly every read is for the latest version.
    let latest = versions.back()?;
    let version = if latest.main <= revision {
        latest
    } else {
        versions.get(count_up_to(versions, revision).checked_sub(1)?)?
    };
    (!version.is_tombstone()).then_some(*version)
}

fn count_up_to(versions: &Versions, revision: i64) -> usize {
    versions.partition_point(|version| version.main <= revision)
}

/// Returns how many versions a compaction at `revision` makes obsolete.
fn obsolete(versions: &Versions, revision: i64) -> usize {
    let known = count_up_to(versions, revision);
    match known.checked_sub(1).map(|latest| versions[latest]) {
        Some(latest) if latest.is_tombstone() && latest.main < revision => known,
        Some(_) => known - 1,
        None => 0,
    }
}

/// Returns the first revision at which a compaction makes a version obsolete.
fn first_obsolete(versions: &Versions) -> Option<i64> {
    let superseded_at = versions.get(1).map(|second| second.main);
    let oldest = versions.front().filter(|oldest| oldest.is_tombstone());
    let tombstone_obsolete_at = oldest.map(|oldest| oldest.main + 1);
    superseded_at.into_iter().chain(tombstone_obsolete_at).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(main: i64, version: i64) -> Version {
        Version { main, sub: 0, bytes: 1, create: 0, version, lease: 0 }
    }

    fn index(versions: &[(&str, i64, i64)]) -> Index {
        let mut index = Index::default();
        for (key, main, number) in versions {
            index.push(key.as_bytes(), version(*main, *number));
        }
        index
    }

    fn keys(index: &Index, key: &str, end: &str, revision: i64) -> Vec<(String, i64)> {
        let range = KeyRange { key: key.as_bytes(), end: end.as_bytes() };
        index
            .range(range, revision)
            .map(|(key, version)| (String::from_utf8_lossy(key).into_owned(), version.main))
            .collect()
    }

    #[test]
    fn ranges_follow_etcd_semantics() {
        let index = index(&[("a", 2, 1), ("b", 3, 1), ("c", 4, 1)]);
        assert_eq!(keys(&index, "b", "", 9), [("b".into(), 3)]);
        assert_eq!(keys(&index, "b", "\0", 9), [("b".into(), 3), ("c".into(), 4)]);
        assert_eq!(keys(&index, "\0", "\0", 9).len(), 3);
        assert_eq!(keys(&index, "a", "c", 9).len(), 2);
        assert_eq!(keys(&index, "c", "a", 9), []);
        assert_eq!(keys(&index, "a", "\0", 2), [("a".into(), 2)]);
    }

    #[test]
    fn rollback_restores_the_key_count() {
        // A compacted history can start with a tombstone.
        let history = [("b", 1, 0), ("a", 2, 1), ("a", 3, 2), ("a", 4, 0), ("b", 5, 1)];
        let mut index = index(&history);
        for (key, main, number) in history.into_iter().rev() {
            let expected = keys(&index, "a", "\0", main).len() as u64;
            assert_eq!(index.live_keys(), expected, "at revision {main}");
            index.pop(key.as_bytes(), version(main, number).revision());
        }
    }

    #[test]
    fn compaction_keeps_the_version_current_at_its_revision() {
        let history =
            [("a", 2, 1), ("b", 3, 1), ("a", 4, 2), ("b", 5, 0), ("a", 6, 3), ("c", 7, 1)];
        for revision in 1..=8 {
            let untouched = index(&history);
            let mut compacted = index(&history);
            let mut dropped = 0;
            while compacted.compact(revision, 1, |_| dropped += 1) < revision {}
            for read in revision..=8 {
                assert_eq!(keys(&compacted, "a", "\0", read), keys(&untouched, "a", "\0", read));
            }
            let expected = [0, 0, 0, 1, 2, 4, 4, 4][revision as usize - 1];
            assert_eq!(dropped, expected, "compacted at {revision}");
        }
    }

    #[test]
    fn compaction_cost_is_proportional_to_writes() {
        const WRITES: usize = 100;
        let mut index = Index::default();
        for key in 0..10_000_i64 {
            index.push(&key.to_le_bytes(), version(key, 1));
        }
        for round in 1..=10 {
            let latest = 10_000 * (round + 1);
            for main in latest - WRITES as i64 + 1..=latest {
                index.push(b"busy", version(main, main));
            }
            let mut dropped = 0;
            // The budget covers one key visit and the dropped versions.
            let cleaned = index.compact(latest, 1 + WRITES, |_| dropped += 1);
            assert_eq!(cleaned, latest);
            assert_eq!(dropped, if round == 1 { WRITES - 1 } else { WRITES });
        }
    }
}
