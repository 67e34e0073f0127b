//! Groups deletions into bursts, because many clients delete a large set of keys one by one.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// The maximum number of bursts to keep. A limit is needed because clients may delete single keys
/// continuously.
const REPORTED_MAX: usize = 20;
/// A burst ends after a pause of this length.
const GAP: Duration = Duration::from_secs(3);
/// A command that deletes at least this many keys is never merged with other commands.
const LARGE: usize = 100;
/// A burst with fewer keys than this is merged with concurrent small bursts in other directories.
const SMALL: usize = 10;

/// The cause of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    Request,
    Lease,
}

/// One or more commands that deleted keys in quick succession.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Burst {
    pub cause: Cause,
    pub keys: usize,
    /// The longest prefix that all keys share.
    pub prefix: Vec<u8>,
    pub first: SystemTime,
    pub last: SystemTime,
    /// The revision before the first command.
    pub revision_before: u64,
}

impl Burst {
    /// Describes one command. Returns `None` if it deleted no keys.
    pub fn new(
        cause: Cause,
        keys: &[impl AsRef<[u8]>],
        time: SystemTime,
        revision_before: u64,
    ) -> Option<Self> {
        let prefix = keys.iter().map(AsRef::as_ref).reduce(common_prefix)?;
        Some(Self {
            cause,
            keys: keys.len(),
            prefix: prefix.to_vec(),
            first: time,
            last: time,
            revision_before,
        })
    }

    /// Returns the prefix up to its last slash.
    fn directory(&self) -> Vec<u8> {
        let slash = self.prefix.iter().rposition(|byte| *byte == b'/');
        self.prefix[..slash.unwrap_or(0)].to_vec()
    }

    fn has_ended_at(&self, time: SystemTime) -> bool {
        self.last + GAP < time
    }

    /// Adds `next` to the open burst for `key`. If that burst has already ended, replaces it with
    /// `next` and returns the ended burst.
    fn join<K: Ord>(open: &mut BTreeMap<K, Self>, key: K, next: Self) -> Option<Self> {
        match open.get_mut(&key) {
            Some(burst) if !burst.has_ended_at(next.first) => {
                burst.keys += next.keys;
                burst.prefix = common_prefix(&burst.prefix, &next.prefix).to_vec();
                burst.first = burst.first.min(next.first);
                burst.last = burst.last.max(next.last);
                burst.revision_before = burst.revision_before.min(next.revision_before);
                None
            }
            _ => open.insert(key, next),
        }
    }
}

fn common_prefix<'a>(left: &'a [u8], right: &[u8]) -> &'a [u8] {
    &left[..left.iter().zip(right).take_while(|(a, b)| a == b).count()]
}

/// The largest bursts in a sequence of deletions.
///
/// Deletions are grouped by directory first, so that routine deletions elsewhere don't hide the
/// start of a burst.
#[derive(Clone, Default)]
pub(super) struct Bursts {
    by_directory: BTreeMap<(Cause, Vec<u8>), Burst>,
    scattered: BTreeMap<Cause, Burst>,
    largest: Vec<Burst>,
    /// The last time that finished bursts were removed from `by_directory`.
    swept: Option<SystemTime>,
}

impl Bursts {
    /// Adds the next command.
    pub fn add(&mut self, command: Burst) {
        let now = command.first;
        if self.swept.is_none_or(|swept| swept + GAP < now) {
            self.close_where(|burst| burst.has_ended_at(now));
            self.swept = Some(now);
        }
        if command.keys >= LARGE {
            return self.rank(command);
        }
        let key = (command.cause, command.directory());
        if let Some(ended) = Burst::join(&mut self.by_directory, key, command) {
            self.close(ended);
        }
    }

    /// Returns the largest bursts, oldest first.
    pub fn finish(mut self) -> Vec<Burst> {
        self.close_where(|_| true);
        for burst in std::mem::take(&mut self.scattered).into_values() {
            self.rank(burst);
        }
        self.largest.sort_by_key(|burst| burst.revision_before);
        self.largest
    }

    fn close_where(&mut self, has_ended: impl Fn(&Burst) -> bool) {
        let all = std::mem::take(&mut self.by_directory).into_iter();
        let (ended, open): (BTreeMap<_, _>, _) = all.partition(|(_, burst)| has_ended(burst));
        self.by_directory = open;
        let mut ended: Vec<_> = ended.into_values().collect();
        ended.sort_by_key(|burst| burst.revision_before);
        for burst in ended {
            self.close(burst);
        }
    }

    fn close(&mut self, burst: Burst) {
        if burst.keys >= SMALL {
            self.rank(burst);
        } else if let Some(ended) = Burst::join(&mut self.scattered, burst.cause, burst) {
            self.rank(ended);
        }
    }

    /// Adds `burst` and keeps only the largest bursts. Among bursts of equal size, newer bursts are
    /// preferred.
    fn rank(&mut self, burst: Burst) {
        self.largest.push(burst);
        self.largest
            .sort_by_key(|burst| Reverse((burst.keys, burst.revision_before)));
        self.largest.truncate(REPORTED_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Deletes one key every `millis` milliseconds. Returns the size, prefix and preceding revision
    /// of each burst.
    fn bursts(millis: u64, keys: impl Iterator<Item = String>) -> Vec<(usize, String, u64)> {
        let mut bursts = Bursts::default();
        for (revision, key) in (0..).zip(keys) {
            let time = SystemTime::UNIX_EPOCH + Duration::from_millis(revision * millis);
            bursts.add(Burst::new(Cause::Request, &[key], time, revision).unwrap());
        }
        let summary = |burst: Burst| {
            (
                burst.keys,
                String::from_utf8(burst.prefix).unwrap(),
                burst.revision_before,
            )
        };
        bursts.finish().into_iter().map(summary).collect()
    }

    #[test]
    fn routine_deletions_do_not_hide_a_burst() {
        let keys = (0..1_000).map(|n| {
            if (500..600).contains(&n) && n % 2 == 0 {
                format!("/secrets/{}", n % 100)
            } else {
                format!("/pods/{n}")
            }
        });
        let expected = [(950, "/pods/".into(), 0), (50, "/secrets/".into(), 500)];
        assert_eq!(bursts(100, keys), expected);
    }

    #[test]
    fn burst_may_span_directories() {
        let keys = (0..300).map(|n| format!("/users/{n}/name"));
        assert_eq!(bursts(100, keys), [(300, "/users/".into(), 0)]);
    }

    #[test]
    fn pause_ends_a_burst() {
        let found = bursts(4_000, (0..30).map(|_| "/key".into()));
        let expected: Vec<(usize, String, u64)> = (10..30).map(|n| (1, "/key".into(), n)).collect();
        assert_eq!(found, expected);
    }
}
