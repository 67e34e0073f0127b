//! Replicas compare digests of their state machines at one index (P58): a machine that is not deterministic, or memory
//! that has failed, is found, and the replicas that differ from the rest stop.
//!
//! The leader proposes to [take](DigestCommand::Take) one now and then. Each replica that applies this entry reports its
//! digest, through the log again, so that all replicas judge by the same reports. A missing report is no agreement.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use little_raft_core::{Membership, ReplicaId, codec_enum, codec_struct};

/// The payload of an entry of kind [`EntryKind::Digest`](little_raft_core::EntryKind::Digest).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestCommand {
    /// Take a digest of the state as it is at this entry.
    Take,
    /// A replica reports its digest.
    Report(ReplicaId, DigestReport),
}

/// The digest of a replica's state at one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestReport {
    /// The index of the state.
    pub index: u64,
    /// The digest.
    pub digest: u64,
}

codec_enum! {
    DigestCommand as "digest command" { Take = 0, Report(replica, report) = 1 }
}

codec_struct! {
    DigestReport { index, digest }
}

/// How often an unchanged state is compared until a majority agrees on it. Reports may be lost, and members may be down.
/// After that an idle group writes nothing.
const ATTEMPTS: u32 = 3;

/// The digests taken last.
#[derive(Debug, Default)]
pub struct Digests {
    /// How many more times the present state is to be compared.
    attempts_left: u32,
    /// This replica's digest.
    ours: Option<DigestReport>,
    /// The digests that all replicas have reported for that index.
    reported: BTreeMap<ReplicaId, u64>,
    last_matching_digest: Arc<AtomicU64>,
}

impl Digests {
    /// The last index at which a majority had our digest, kept up to date; zero for none.
    pub fn last_matching_digest(&self) -> Arc<AtomicU64> {
        self.last_matching_digest.clone()
    }

    /// Something but digests was applied.
    pub fn state_changed(&mut self) {
        self.attempts_left = ATTEMPTS;
    }

    /// Whether there is anything to compare.
    pub fn is_comparison_due(&self) -> bool {
        self.attempts_left > 0
    }

    /// Notes that this replica has taken a digest.
    pub fn take(&mut self, ours: DigestReport) {
        self.forget();
        self.attempts_left = self.attempts_left.saturating_sub(1);
        self.ours = Some(ours);
    }

    /// The state has become another one by other means.
    pub fn forget(&mut self) {
        self.ours = None;
        self.reported.clear();
    }

    /// Counts the report of any replica. Returns whether a majority of these voters has another digest than this
    /// replica.
    pub fn has_differed(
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
                // Nothing has changed since it was taken.
                self.attempts_left = 0;
            }
        }
        if ours.digest != theirs.digest {
            tracing::error!(
                %by, index = ours.index,
                "another replica's state is not ours: one of the two machines is not deterministic, or its memory is damaged"
            );
        }
        ours.digest != theirs.digest && is_majority(theirs.digest)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use little_raft_core::{Codec, Member};

    use super::*;

    fn voters(count: u64) -> Membership {
        Membership::initial((1..=count).map(|id| Member::voter(id, "")))
    }

    fn report(index: u64, digest: u64) -> DigestReport {
        DigestReport { index, digest }
    }

    #[test]
    fn p58_only_who_differs_from_a_majority_has_to_stop() {
        let (three, mut digests) = (voters(3), Digests::default());
        digests.take(report(7, 1));
        assert!(!digests.has_differed(ReplicaId(1), report(7, 1), &three));
        assert!(
            !digests.has_differed(ReplicaId(2), report(7, 9), &three),
            "one of two each"
        );
        assert_eq!(digests.last_matching_digest().load(Ordering::Acquire), 0);
        assert!(!digests.has_differed(ReplicaId(3), report(7, 1), &three));
        assert_eq!(digests.last_matching_digest().load(Ordering::Acquire), 7);
        digests.take(report(9, 1));
        assert!(!digests.has_differed(ReplicaId(2), report(9, 2), &three));
        assert!(digests.has_differed(ReplicaId(3), report(9, 2), &three));
    }

    #[test]
    fn p58_no_answer_is_no_agreement() {
        let (three, mut digests) = (voters(3), Digests::default());
        assert!(
            !digests.has_differed(ReplicaId(2), report(7, 1), &three),
            "we took none"
        );
        digests.take(report(8, 1));
        for by in [2, 3] {
            let late = digests.has_differed(ReplicaId(by), report(7, 2), &three);
            assert!(!late, "it is of another index");
        }
        assert!(!digests.has_differed(ReplicaId(1), report(8, 1), &three));
        assert_eq!(
            digests.last_matching_digest().load(Ordering::Acquire),
            0,
            "one of three"
        );
    }

    #[test]
    fn an_unchanged_state_is_compared_until_a_majority_agrees_and_no_more_than_a_few_times() {
        let (three, mut digests) = (voters(3), Digests::default());
        assert!(!digests.is_comparison_due(), "nothing was applied");
        digests.state_changed();
        digests.take(report(7, 1));
        digests.has_differed(ReplicaId(1), report(7, 1), &three);
        assert!(digests.is_comparison_due(), "the others' reports are lost");
        digests.has_differed(ReplicaId(2), report(7, 1), &three);
        assert!(!digests.is_comparison_due(), "two of three agree");

        digests.state_changed();
        digests.take(report(9, 1));
        digests.state_changed();
        for by in [1, 2, 3] {
            digests.has_differed(ReplicaId(by), report(9, 1), &three);
        }
        assert!(digests.is_comparison_due(), "they agree on an older state");

        let attempts = (10..).take_while(|index| {
            let is_due = digests.is_comparison_due();
            digests.take(report(*index, 1));
            is_due
        });
        assert_eq!(attempts.count(), ATTEMPTS as usize, "nobody answers");
    }

    #[test]
    fn a_command_comes_back_from_its_bytes() {
        for command in [
            DigestCommand::Take,
            DigestCommand::Report(ReplicaId(3), report(4, 5)),
        ] {
            assert_eq!(DigestCommand::from_bytes(command.to_bytes()), Ok(command));
        }
        assert!(DigestCommand::from_bytes(Bytes::from_static(&[7])).is_err());
    }
}
