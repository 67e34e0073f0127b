//! Evaluates the reports of one comparison.
//!
//! The voters first vote on the state. Those that have the winning state then vote on the
//! responses, so that at least one replica wins both votes. A value wins if a majority has it.
//! Otherwise the leader's wins, once no further report is expected, because its clients have seen
//! the most of that history.
//!
//! A replica that loses is refuted only if a winner runs the same executable, because another
//! release may legitimately have another digest or other responses.

use std::collections::BTreeMap;

use littleraft_core::{LogId, Membership, ReplicaId};

use super::digests::{DigestMismatch, DigestReport, Divergence};

/// A comparison in which this replica takes part.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// The entry that has requested the reports.
    pub(crate) position: LogId,
    /// The index of the last earlier comparison in which this replica has agreed with a majority.
    agreed_at: u64,
    /// This replica's report, once it has been computed.
    pub(crate) ours: Option<DigestReport>,
    pub(crate) reports: BTreeMap<ReplicaId, DigestReport>,
    /// Whether the leader has stopped waiting for the missing reports.
    pub(crate) is_closed: bool,
}

/// What the reports so far mean for this replica.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Verdict {
    /// Whether a majority has its state.
    pub(crate) is_confirmed: bool,
    /// Whether the reports differ, and the winner depends on a missing one.
    pub(crate) is_disputed: bool,
    pub(crate) mismatch: Option<DigestMismatch>,
    pub(crate) divergence: Option<Divergence>,
}

/// The values that the replicas have reported for the state, or for the responses.
struct Vote {
    values: BTreeMap<ReplicaId, u64>,
    majority: Option<u64>,
    winner: Option<u64>,
}

impl Comparison {
    pub(crate) fn new(position: LogId, agreed_at: u64) -> Self {
        Self { position, agreed_at, ours: None, reports: BTreeMap::new(), is_closed: false }
    }

    pub(crate) fn verdict(&self, members: &Membership) -> Verdict {
        let Some(ours) = self.ours else { return Verdict::default() };
        let states = self.vote(members, |report| {
            (report.is_automatic == ours.is_automatic).then_some(report.digest)
        });
        let can_refute = |report: &DigestReport| {
            report.has_build_of(&ours)
                && report.is_automatic == ours.is_automatic
                && Some(report.digest) == states.winner
        };
        let responses =
            self.vote(members, |report| report.responses.filter(|_| can_refute(report)));

        let has_equal_state = states.winner.is_none_or(|winner| winner == ours.digest);
        let refuted_by = if has_equal_state {
            ours.responses.and_then(|ours| responses.winner_against(ours))
        } else {
            self.reports.iter().find(|(_, report)| can_refute(report)).map(|(id, _)| *id)
        };
        let agreed_at = self.agreed_at;
        Verdict {
            is_confirmed: states.majority == Some(ours.digest),
            is_disputed: states.is_disputed() || responses.is_disputed(),
            mismatch: self
                .mismatch(&ours, &states, ours.digest)
                .or_else(|| self.mismatch(&ours, &responses, ours.responses?)),
            divergence: refuted_by.map(|peer| Divergence {
                ours,
                agreed_at,
                peer,
                has_equal_state,
                has_new_build: false,
            }),
        }
    }

    fn vote(&self, members: &Membership, value: impl Fn(&DigestReport) -> Option<u64>) -> Vote {
        let values = self.reports.iter().filter_map(|(id, report)| Some((*id, value(report)?)));
        let values: BTreeMap<_, _> = values.collect();
        let is_majority = |value: &u64| members.has_quorum(|id| values.get(&id) == Some(value));
        let majority = values.values().copied().find(is_majority);

        let voters = || members.voting_ids().map(|voter| voter.replica);
        let is_missing = |id| !members.is_witness(id) && !self.reports.contains_key(&id);
        let is_final = self.is_closed || !voters().any(is_missing);
        let candidates = voters().filter(|id| is_final && values.contains_key(id));
        let preferred = candidates.min_by_key(|id| (!self.reports[id].is_leader, *id));
        Vote { majority, winner: majority.or(preferred.map(|id| values[&id])), values }
    }

    /// The library's own hash changes with the type of the state, so it is no cause for a warning
    /// during an upgrade.
    fn mismatch(&self, ours: &DigestReport, vote: &Vote, value: u64) -> Option<DigestMismatch> {
        let is_comparable = |id| !ours.is_automatic || self.reports[id].has_build_of(ours);
        let others = vote.values.iter().filter(|(id, other)| **other != value && is_comparable(id));
        let (peer, other) = others.min_by_key(|(_, other)| Some(**other) != vote.majority)?;
        let is_outvoted = Some(*other) == vote.majority;
        Some(DigestMismatch { index: ours.index, peer: *peer, is_outvoted })
    }
}

impl Vote {
    fn is_disputed(&self) -> bool {
        self.winner.is_none() && self.values.values().min() != self.values.values().max()
    }

    /// Returns a replica that has won, if `value` has lost.
    fn winner_against(&self, value: u64) -> Option<ReplicaId> {
        let winner = self.winner.filter(|winner| *winner != value)?;
        self.values.iter().find(|(_, other)| **other == winner).map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use littleraft_core::Member;

    use super::*;

    fn state(digest: u64) -> DigestReport {
        DigestReport { digest, build: Some(1), ..DigestReport::default() }
    }

    fn responses(hash: u64) -> DigestReport {
        DigestReport { responses: Some(hash), ..state(0) }
    }

    fn leader(report: DigestReport) -> DigestReport {
        DigestReport { is_leader: true, ..report }
    }

    fn upgraded(report: DigestReport) -> DigestReport {
        DigestReport { build: Some(2), ..report }
    }

    /// Returns the verdict of each replica that has reported.
    fn verdicts(voters: u64, reports: &[DigestReport], is_closed: bool) -> Vec<Verdict> {
        let members = Membership::initial((1..=voters).map(|id| Member::voter(id, "")));
        let mut comparison = Comparison::new(LogId::default(), 0);
        comparison.reports = (1..).map(ReplicaId).zip(reports.iter().copied()).collect();
        comparison.is_closed = is_closed;
        let verdict = |ours: &DigestReport| {
            comparison.ours = Some(*ours);
            comparison.verdict(&members)
        };
        reports.iter().map(verdict).collect()
    }

    fn refuted(voters: u64, reports: &[DigestReport], is_closed: bool) -> Vec<u64> {
        let verdicts = (1..).zip(verdicts(voters, reports, is_closed));
        verdicts.filter(|(_, verdict)| verdict.divergence.is_some()).map(|(id, _)| id).collect()
    }

    #[test]
    fn majority_refutes_even_the_leader() {
        for value in [state, responses] {
            assert_eq!(refuted(3, &[leader(value(1)), value(2), value(2)], false), [1]);
            assert_eq!(refuted(5, &[value(1), value(2), value(2), value(2)], false), [1]);
        }
    }

    #[test]
    fn leader_wins_without_a_majority() {
        for value in [state, responses] {
            assert_eq!(refuted(3, &[value(1), leader(value(2)), value(3)], false), [1, 3]);
            let halves = [value(1), value(1), value(2), leader(value(2))];
            assert_eq!(refuted(4, &halves, false), [1, 2]);
        }
    }

    #[test]
    fn tie_waits_for_the_missing_report() {
        let tie = [state(1), leader(state(2))];
        assert!(verdicts(3, &tie, false).iter().all(|verdict| verdict.is_disputed));
        assert!(refuted(3, &tie, false).is_empty());
        assert_eq!(refuted(3, &tie, true), [1]);
    }

    #[test]
    fn learner_is_refuted_but_does_not_vote() {
        assert_eq!(refuted(1, &[state(1), state(2), state(2)], false), [2, 3]);
    }

    #[test]
    fn only_the_same_executable_refutes() {
        for value in [state, responses] {
            assert!(refuted(3, &[upgraded(value(1)), value(2), value(2)], true).is_empty());
        }
        assert_eq!(refuted(3, &[state(1), state(2), upgraded(state(2))], false), [1]);
        let unknown = |digest| DigestReport { build: None, ..state(digest) };
        assert!(refuted(3, &[1, 2, 2].map(unknown), true).is_empty());
    }

    #[test]
    fn upgrade_causes_a_warning_only_with_a_digest_function() {
        let reports = [upgraded(state(1)), state(2), state(2)];
        let mismatch = verdicts(3, &reports, true)[0].mismatch.unwrap();
        assert!(mismatch.is_outvoted);
        let automatic = reports.map(|report| DigestReport { is_automatic: true, ..report });
        assert!(verdicts(3, &automatic, true).iter().all(|verdict| verdict.mismatch.is_none()));
    }

    #[test]
    fn third_digest_does_not_hide_the_majority() {
        let mismatch = verdicts(5, &[1, 9, 8, 8, 8].map(state), false)[0].mismatch.unwrap();
        assert_eq!((mismatch.peer, mismatch.is_outvoted), (ReplicaId(3), true));
    }

    #[test]
    fn missing_report_is_not_agreement() {
        assert!(!verdicts(3, &[state(1)], true)[0].is_confirmed);
        assert!(verdicts(3, &[state(1), state(1)], false)[0].is_confirmed);
    }

    #[test]
    fn replicas_that_continue_agree_and_are_never_none() {
        let values = [None, Some(1), Some(2)].into_iter().flat_map(|responses| {
            [1, 2, 3].map(|digest| DigestReport { responses, ..state(digest) })
        });
        let values: Vec<_> = values.collect();
        for number in 0..values.len().pow(4) {
            let mut reports = [0, 1, 2, 3].map(|at| values[number / 9_usize.pow(at) % 9]);
            reports[2].is_leader = true;
            let refuted = refuted(4, &reports, false);
            let left = (1..).zip(reports).filter(|(id, _)| !refuted.contains(id));
            let left: Vec<_> = left.map(|(_, report)| report).collect();
            assert!(left.iter().all(|report| report.digest == left[0].digest), "{reports:?}");
            let responses = || left.iter().filter_map(|report| report.responses);
            assert!(!left.is_empty() && responses().min() == responses().max(), "{reports:?}");
        }
    }
}
