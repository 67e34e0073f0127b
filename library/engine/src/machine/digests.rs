//! Detects diverged replicas by comparing state digests at the same index. This catches
//! non-deterministic state machines and faulty memory. A replica stops if its digest differs from
//! that of the majority.
//!
//! The leader periodically proposes [`Take`](DigestCommand::Take). Each replica that applies this
//! entry reports its digest through the log, so that all replicas evaluate the same reports. A
//! missing report does not count as agreement.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use littleraft_core::{Membership, ReplicaId};
use minicbor::{Decode, Encode};

/// The payload of an entry of kind [`EntryKind::Digest`](littleraft_core::EntryKind::Digest).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum DigestCommand {
    /// Compute a digest of the state at this entry.
    #[n(0)]
    Take,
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

/// The maximum number of digest comparisons while the state is unchanged. A comparison is repeated
/// in case reports were lost or members were unavailable, but each comparison writes to the log.
/// The limit ensures that an idle cluster eventually stops writing.
const ATTEMPTS: u32 = 3;

/// The state of the latest digest comparison.
#[derive(Debug, Default)]
pub struct Digests {
    /// The number of comparisons left for the current state.
    attempts_left: u32,
    /// This replica's digest.
    ours: Option<DigestReport>,
    /// The digests that all replicas have reported for that index.
    reported: BTreeMap<ReplicaId, u64>,
    last_matching_digest: Arc<AtomicU64>,
}

impl Digests {
    /// Returns a shared handle to the last index at which this replica's digest matched the digests
    /// of a majority. The index is zero if there has been no match.
    pub fn last_matching_digest(&self) -> Arc<AtomicU64> {
        self.last_matching_digest.clone()
    }

    /// Records that an entry other than a digest command was applied.
    pub fn state_changed(&mut self) {
        self.attempts_left = ATTEMPTS;
    }

    /// Returns whether a digest comparison is due.
    pub fn is_comparison_due(&self) -> bool {
        self.attempts_left > 0
    }

    /// Records this replica's digest, which starts a new comparison.
    pub fn take(&mut self, ours: DigestReport) {
        self.forget();
        self.attempts_left = self.attempts_left.saturating_sub(1);
        self.ours = Some(ours);
    }

    /// Discards the current comparison, for example because a snapshot has replaced the state.
    pub fn forget(&mut self) {
        self.ours = None;
        self.reported.clear();
    }

    /// Records a replica's report. Returns `true` if a majority of `voters` agrees on a digest that
    /// differs from this replica's.
    pub fn has_diverged(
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
            self.last_matching_digest
                .store(ours.index, Ordering::Release);
            if self.attempts_left < ATTEMPTS {
                // The state has not changed since the digest was taken.
                self.attempts_left = 0;
            }
        }
        if ours.digest != theirs.digest {
            tracing::error!(
                %by, index = ours.index,
                "state digest differs from another replica's: the state machine is not \
                 deterministic, or one of the hosts has faulty memory"
            );
        }
        ours.digest != theirs.digest && is_majority(theirs.digest)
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
    fn p58_only_replica_that_differs_from_majority_stops() {
        let (three, mut digests) = (voters(3), Digests::default());
        digests.take(report(7, 1));
        assert!(!digests.has_diverged(ReplicaId(1), report(7, 1), &three));
        assert!(
            !digests.has_diverged(ReplicaId(2), report(7, 9), &three),
            "a tie is not a divergence"
        );
        assert_eq!(digests.last_matching_digest().load(Ordering::Acquire), 0);
        assert!(!digests.has_diverged(ReplicaId(3), report(7, 1), &three));
        assert_eq!(digests.last_matching_digest().load(Ordering::Acquire), 7);
        digests.take(report(9, 1));
        assert!(!digests.has_diverged(ReplicaId(2), report(9, 2), &three));
        assert!(digests.has_diverged(ReplicaId(3), report(9, 2), &three));
    }

    #[test]
    fn p58_missing_report_is_not_agreement() {
        let (three, mut digests) = (voters(3), Digests::default());
        assert!(
            !digests.has_diverged(ReplicaId(2), report(7, 1), &three),
            "this replica has no digest yet"
        );
        digests.take(report(8, 1));
        for by in [2, 3] {
            let late = digests.has_diverged(ReplicaId(by), report(7, 2), &three);
            assert!(!late, "reports for another index should be ignored");
        }
        assert!(!digests.has_diverged(ReplicaId(1), report(8, 1), &three));
        assert_eq!(
            digests.last_matching_digest().load(Ordering::Acquire),
            0,
            "one report is not a majority"
        );
    }

    #[test]
    fn unchanged_state_is_compared_a_bounded_number_of_times() {
        let (three, mut digests) = (voters(3), Digests::default());
        assert!(!digests.is_comparison_due(), "nothing was applied");
        digests.state_changed();
        digests.take(report(7, 1));
        digests.has_diverged(ReplicaId(1), report(7, 1), &three);
        assert!(digests.is_comparison_due(), "the others' reports are lost");
        digests.has_diverged(ReplicaId(2), report(7, 1), &three);
        assert!(!digests.is_comparison_due(), "two of three agree");

        digests.state_changed();
        digests.take(report(9, 1));
        digests.state_changed();
        for by in [1, 2, 3] {
            digests.has_diverged(ReplicaId(by), report(9, 1), &three);
        }
        assert!(
            digests.is_comparison_due(),
            "the agreement is about an older state"
        );

        let attempts = (10..).take_while(|index| {
            let is_due = digests.is_comparison_due();
            digests.take(report(*index, 1));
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
        for command in [
            DigestCommand::Take,
            DigestCommand::Report(ReplicaId(3), report(4, 5)),
        ] {
            assert_eq!(DigestCommand::from_bytes(command.to_bytes()), Ok(command));
        }
        assert!(DigestCommand::from_bytes(Bytes::from_static(&[7])).is_err());
    }
}
