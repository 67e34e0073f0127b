//! Deduplicates lines that a client resends.
//!
//! The fingerprints of the lines are part of the replicated state. Lookups read no files, so all
//! replicas drop the same lines, even if one replica has a corrupt file.

use std::mem;

use imbl::OrdSet;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::line::{Labels, Record, Time};

/// The minimum number of recent lines to track. Up to twice this number of lines is tracked.
const GENERATION_LINES: usize = 500_000;

/// A line's timestamp and a hash of its labels, text and metadata. Only lines with the same
/// timestamp can collide.
type Fingerprint = (Time, u64);

/// The fingerprints of recent lines, in two generations. When the newer generation is full, the
/// entire older generation is dropped.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Fingerprints {
    newer: OrdSet<Fingerprint>,
    older: OrdSet<Fingerprint>,
}

impl Fingerprints {
    /// Removes the lines that an earlier request contained, and records the fingerprints of the
    /// remaining lines. Identical lines within one request are kept, because an application can log
    /// the same text twice in one clock tick.
    pub fn remove_duplicates(&mut self, streams: &mut [(Labels, Vec<Record>)]) {
        let mut new = Vec::new();
        for (labels, lines) in streams {
            let stream = xxh3_64(&encode(labels));
            lines.retain(|line| {
                let fingerprint = (line.time, xxh3_64_with_seed(&encode(line), stream));
                let is_new = !self.contains(&fingerprint);
                if is_new {
                    new.push(fingerprint);
                }
                is_new
            });
        }
        for fingerprint in new {
            if self.newer.len() >= GENERATION_LINES {
                self.older = mem::take(&mut self.newer);
            }
            self.newer.insert(fingerprint);
        }
    }

    /// Returns the number of tracked lines.
    pub fn count(&self) -> usize {
        self.newer.len() + self.older.len()
    }

    fn contains(&self, fingerprint: &Fingerprint) -> bool {
        self.newer.contains(fingerprint) || self.older.contains(fingerprint)
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("strings and integers should serialize")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_generation_is_dropped() {
        let is_new = |fingerprints: &mut Fingerprints, time| {
            let line = Record {
                time,
                ..Record::default()
            };
            let mut streams = [(Labels::default(), vec![line])];
            fingerprints.remove_duplicates(&mut streams);
            !streams[0].1.is_empty()
        };
        let others: OrdSet<_> = (1..GENERATION_LINES as u64).map(|hash| (0, hash)).collect();
        let mut fingerprints = Fingerprints {
            newer: others.clone(),
            ..Fingerprints::default()
        };
        assert!(is_new(&mut fingerprints, 1) && is_new(&mut fingerprints, 2));
        assert!(!is_new(&mut fingerprints, 1));
        fingerprints.newer = others.union(fingerprints.newer);
        assert_eq!(fingerprints.count(), 2 * GENERATION_LINES);
        assert!(is_new(&mut fingerprints, 3));
        assert_eq!(fingerprints.count(), GENERATION_LINES + 1);
        assert!(!is_new(&mut fingerprints, 2) && is_new(&mut fingerprints, 1));
    }
}
