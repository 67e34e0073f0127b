//! Detects diverged replicas by comparing state digests at the same index. This catches
//! non-deterministic state machines and faulty memory.
//!
//! The leader periodically proposes [`Take`](DigestCommand::Take). Each process that this entry
//! names reports its digest through the log, so that all replicas evaluate the same reports. A
//! missing report does not count as agreement.
//!
//! A process that started later is never named, so it skips the old comparisons in the log. Their
//! reports may come from binaries with another digest function.

use std::collections::BTreeMap;
use std::fmt;

use littleraft_core::{Membership, ReplicaId};
use minicbor::{Decode, Encode};

/// The payload of an entry of kind [`EntryKind::Digest`](littleraft_core::EntryKind::Digest).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum DigestCommand {
    /// Requests the digest of the state at this entry from the processes with these ids.
    #[n(0)]
    Take(#[n(0)] Vec<u64>),
    /// The digest that a replica computed.
    #[n(1)]
    Report(#[n(0)] ReplicaId, #[n(1)] DigestReport),
}

/// The digest of a replica's state at one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct DigestReport {
    /// The index of the state.
    #[n(0)]
    pub index: u64,
    /// The digest.
    #[n(1)]
    pub digest: u64,
}

/// A comparison in which another replica had a different digest of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct DigestMismatch {
    /// The index at which the states were compared.
    pub index: u64,
    /// A replica whose digest differed from this replica's.
    pub peer: ReplicaId,
    /// Whether a majority of the voters had that digest, so that this replica is the one that has
    /// diverged.
    pub is_outvoted: bool,
}

impl fmt::Display for DigestMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, peer, .. } = self;
        let majority = if self.is_outvoted { " and the majority" } else { "" };
        write!(
            f,
            "the state digest at index {index} differs from that of replica {peer}{majority}; \
             unless an upgrade is changing the digest function, the states have diverged"
        )
    }
}

/// The maximum number of digest comparisons while the state is unchanged. A comparison is repeated
/// in case reports were lost or members were unavailable, but each comparison writes to the log.
/// The limit ensures that an idle cluster eventually stops writing.
const ATTEMPTS: u32 = 3;

/// The state of the latest digest comparison.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    /// The number of comparisons left for the current state.
    attempts_left: u32,
    /// This replica's digest.
    ours: Option<DigestReport>,
    /// The digests that all replicas have reported for that index.
    reported: BTreeMap<ReplicaId, u64>,
    /// The last index at which a majority had this replica's digest.
    pub(crate) last_match: Option<u64>,
    pub(crate) last_mismatch: Option<DigestMismatch>,
}

impl Digests {
    /// Records that an entry other than a digest command was applied.
    pub(crate) fn record_state_change(&mut self) {
        self.attempts_left = ATTEMPTS;
    }

    /// Returns whether a digest comparison is due.
    pub(crate) fn is_comparison_due(&self) -> bool {
        self.attempts_left > 0
    }

    /// Records this replica's digest, which starts a new comparison.
    pub(crate) fn start_comparison(&mut self, ours: DigestReport) {
        self.forget();
        self.attempts_left = self.attempts_left.saturating_sub(1);
        self.ours = Some(ours);
    }

    /// Discards the current comparison, for example because a snapshot has replaced the state.
    pub(crate) fn forget(&mut self) {
        self.ours = None;
        self.reported.clear();
    }

    /// Records a replica's report. Returns `true` if a majority of `voters` agrees on a digest that
    /// differs from this replica's.
    pub(crate) fn record_report(
        &mut self,
        by: ReplicaId,
        theirs: DigestReport,
        voters: &Membership,
    ) -> bool {
        let Some(ours) = self.ours.filter(|ours| ours.index == theirs.index) else {
            return false;
        };
        self.reported.insert(by, theirs.digest);
        let is_majority = |digest| voters.has_quorum(|id| self.reported.get(&id) == Some(&digest));
        if is_majority(ours.digest) {
            self.last_match = Some(ours.index);
            if self.attempts_left < ATTEMPTS {
                // The state has not changed since the digest was taken.
                self.attempts_left = 0;
            }
        }
        if ours.digest == theirs.digest {
            return false;
        }
        let is_outvoted = is_majority(theirs.digest);
        // A third digest must not hide that a majority has agreed in this comparison.
        if is_outvoted || self.last_mismatch.is_none_or(|last| last.index != ours.index) {
            self.last_mismatch = Some(DigestMismatch { index: ours.index, peer: by, is_outvoted });
        }
        is_outvoted
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use littleraft_core::{Codec, Member};

    use super::*;

    fn voters(count: u64) -> Membership {
        Membership::initial((1..=count).map(|id| Member::voter(id, "")))
    }

    fn report(index: u64, digest: u64) -> DigestReport {
        DigestReport { index, digest }
    }

    #[test]
    fn only_replica_that_differs_from_majority_stops() {
        let three = voters(3);
        let mut digests = Digests::default();
        digests.start_comparison(report(7, 1));
        assert!(!digests.record_report(ReplicaId(1), report(7, 1), &three));
        assert!(
            !digests.record_report(ReplicaId(2), report(7, 9), &three),
            "a tie is not a divergence"
        );
        assert_eq!(digests.last_match, None);
        assert!(!digests.record_report(ReplicaId(3), report(7, 1), &three));
        assert_eq!(digests.last_match, Some(7));
        digests.start_comparison(report(9, 1));
        assert!(!digests.record_report(ReplicaId(2), report(9, 2), &three));
        assert!(digests.record_report(ReplicaId(3), report(9, 2), &three));
    }

    #[test]
    fn third_digest_does_not_hide_the_majority() {
        let mut digests = Digests::default();
        digests.start_comparison(report(7, 1));
        for (by, digest) in [(2, 8), (3, 8), (4, 8), (5, 9)] {
            digests.record_report(ReplicaId(by), report(7, digest), &voters(5));
        }
        assert!(digests.last_mismatch.unwrap().is_outvoted);
    }

    #[test]
    fn missing_report_is_not_agreement() {
        let three = voters(3);
        let mut digests = Digests::default();
        assert!(
            !digests.record_report(ReplicaId(2), report(7, 1), &three),
            "this replica has no digest yet"
        );
        digests.start_comparison(report(8, 1));
        for by in [2, 3] {
            let late = digests.record_report(ReplicaId(by), report(7, 2), &three);
            assert!(!late, "reports for another index should be ignored");
        }
        assert!(!digests.record_report(ReplicaId(1), report(8, 1), &three));
        assert_eq!(digests.last_match, None, "one report is not a majority");
    }

    #[test]
    fn unchanged_state_is_compared_a_bounded_number_of_times() {
        let three = voters(3);
        let mut digests = Digests::default();
        assert!(!digests.is_comparison_due(), "nothing was applied");
        digests.record_state_change();
        digests.start_comparison(report(7, 1));
        digests.record_report(ReplicaId(1), report(7, 1), &three);
        assert!(digests.is_comparison_due(), "the others' reports are lost");
        digests.record_report(ReplicaId(2), report(7, 1), &three);
        assert!(!digests.is_comparison_due(), "two of three agree");

        digests.record_state_change();
        digests.start_comparison(report(9, 1));
        digests.record_state_change();
        for by in [1, 2, 3] {
            digests.record_report(ReplicaId(by), report(9, 1), &three);
        }
        assert!(digests.is_comparison_due(), "the agreement is about an older state");

        let attempts = (10..).take_while(|index| {
            let is_due = digests.is_comparison_due();
            digests.start_comparison(report(*index, 1));
            is_due
        });
        assert_eq!(
            attempts.count(),
            ATTEMPTS as usize,
            "attempts should be limited without reports"
        );
    }

    #[test]
    fn digest_command_round_trips() {
        for command in
            [DigestCommand::Take(vec![1, 2]), DigestCommand::Report(ReplicaId(3), report(4, 5))]
        {
            assert_eq!(DigestCommand::from_bytes(command.to_bytes()), Ok(command));
        }
        assert!(DigestCommand::from_bytes(Bytes::from_static(&[7])).is_err());
    }
}
