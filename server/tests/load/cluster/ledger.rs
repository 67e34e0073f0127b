//! Records the outcome of every write and verifies the replicas against that record.

use std::collections::{BTreeMap, BTreeSet};

use littleraft_api::mvccpb::KeyValue;
use littleraft_launcher::client::Outcome;

/// The record of all writes. Each write attempt uses a unique key, so the version of a key shows
/// how many times the write was applied.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    /// The revision of each acknowledged key.
    acknowledged: BTreeMap<String, i64>,
    rejected: BTreeSet<String>,
    unknown: BTreeSet<String>,
}

/// The discrepancies between the replicas and the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Acknowledged writes that are missing or different on some replica.
    pub lost: BTreeSet<String>,
    /// Writes that some replica applied more than once.
    pub duplicated: BTreeSet<String>,
    /// Rejected writes that some replica applied anyway.
    pub unwanted: BTreeSet<String>,
    /// Writes that differ between replicas.
    pub disputed: BTreeSet<String>,
    /// Keys that were never written.
    pub unexpected: BTreeSet<String>,
}

impl Verdict {
    /// Returns `true` if there are no discrepancies.
    pub fn is_clean(&self) -> bool {
        *self == Self::default()
    }
}

impl Ledger {
    /// Records the outcome of a write. A write that was never sent is not recorded.
    pub fn record(&mut self, key: String, outcome: Outcome) {
        match outcome {
            Outcome::Acknowledged { revision } => {
                self.acknowledged.insert(key, revision);
            }
            Outcome::Rejected => {
                self.rejected.insert(key);
            }
            Outcome::Unknown { .. } => {
                self.unknown.insert(key);
            }
            Outcome::Unsent => {}
        }
    }

    /// Returns the total number of writes.
    pub fn writes(&self) -> usize {
        self.acknowledged.len() + self.rejected.len() + self.unknown.len()
    }

    /// Returns the number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    /// Returns the number of writes with an unknown outcome.
    pub fn unknown(&self) -> usize {
        self.unknown.len()
    }

    /// Returns how many writes with an unknown outcome have taken effect.
    pub fn unknown_found(&self, found: &[KeyValue]) -> usize {
        let unknown = |kv: &&KeyValue| self.unknown.contains(&text(&kv.key));
        found.iter().filter(unknown).count()
    }

    /// Compares the ledger with the keys stored on each replica. The keys of all replicas must have
    /// been read at the same revision.
    pub fn check(&self, replicas: &[Vec<KeyValue>]) -> Verdict {
        let mut verdict = Verdict::default();
        for found in replicas {
            let found: BTreeMap<String, &KeyValue> =
                found.iter().map(|kv| (text(&kv.key), kv)).collect();
            self.check_acknowledged(&found, &mut verdict);
            self.check_found(&found, &mut verdict);
        }
        for pair in replicas.windows(2) {
            verdict.disputed.extend(difference(&pair[0], &pair[1]));
        }
        verdict
    }

    fn check_acknowledged(&self, found: &BTreeMap<String, &KeyValue>, verdict: &mut Verdict) {
        for (key, revision) in &self.acknowledged {
            let is_intact = found.get(key).is_some_and(|kv| {
                kv.create_revision == *revision && kv.value == value_of(key).as_bytes()
            });
            if !is_intact {
                verdict.lost.insert(key.clone());
            }
        }
    }

    fn check_found(&self, found: &BTreeMap<String, &KeyValue>, verdict: &mut Verdict) {
        for (key, kv) in found {
            if kv.version != 1 || kv.mod_revision != kv.create_revision {
                verdict.duplicated.insert(key.clone());
            }
            if self.rejected.contains(key) {
                verdict.unwanted.insert(key.clone());
            } else if !self.acknowledged.contains_key(key) && !self.unknown.contains(key) {
                verdict.unexpected.insert(key.clone());
            }
        }
    }
}

/// Returns the value to write to `key`. Each key has a unique value, so that a value stored under
/// the wrong key is detected.
pub fn value_of(key: &str) -> String {
    format!("the value of {key}, written once")
}

fn difference(one: &[KeyValue], other: &[KeyValue]) -> BTreeSet<String> {
    let map = |kvs: &[KeyValue]| -> BTreeMap<String, KeyValue> {
        kvs.iter().map(|kv| (text(&kv.key), kv.clone())).collect()
    };
    let one = map(one);
    let other = map(other);
    let keys: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    keys.into_iter().filter(|&key| one.get(key) != other.get(key)).cloned().collect()
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key: &str, revision: i64) -> KeyValue {
        KeyValue {
            key: key.to_owned().into(),
            value: value_of(key).into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: 0,
        }
    }

    fn ledger() -> Ledger {
        let mut ledger = Ledger::default();
        ledger.record("a".into(), Outcome::Acknowledged { revision: 2 });
        ledger.record("b".into(), Outcome::Unknown { timed_out: false });
        ledger.record("c".into(), Outcome::Rejected);
        ledger
    }

    fn keys(set: &BTreeSet<String>) -> String {
        set.iter().cloned().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn unknown_write_may_be_present_or_absent() {
        for rest in [vec![], vec![kv("b", 3)]] {
            let found = [vec![kv("a", 2)], rest].concat();
            let verdict = ledger().check(&[found.clone(), found.clone()]);
            assert!(verdict.is_clean(), "{verdict:?}");
            assert_eq!(ledger().unknown_found(&found), found.len() - 1);
        }
    }

    #[test]
    fn every_discrepancy_is_detected() {
        let expected = vec![kv("a", 2)];
        let check = |found: Vec<KeyValue>| ledger().check(&[expected.clone(), found]);
        assert_eq!(keys(&check(vec![]).lost), "a");
        assert_eq!(keys(&check(vec![kv("a", 5)]).lost), "a");
        let mut changed = kv("a", 2);
        changed.value = value_of("b").into();
        assert_eq!(keys(&check(vec![changed]).lost), "a");
        let mut duplicate = kv("b", 3);
        duplicate.mod_revision = 4;
        duplicate.version = 2;
        assert_eq!(keys(&check(vec![kv("a", 2), duplicate]).duplicated), "b");
        assert_eq!(keys(&check(vec![kv("a", 2), kv("c", 3)]).unwanted), "c");
        assert_eq!(keys(&check(vec![kv("a", 2), kv("d", 3)]).unexpected), "d");
        assert_eq!(keys(&check(vec![kv("a", 2), kv("b", 3)]).disputed), "b");
    }
}
