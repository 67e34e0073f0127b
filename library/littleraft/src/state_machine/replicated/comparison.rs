//! Evaluates the reports of one comparison.
//!
//! A state wins if a majority has it. Otherwise, that of a replica that serves wins once no further
//! report is expected, preferably the leader's, because its clients have seen the most of that
//! history. A replica is paused if its state has diverged from a winner's, and otherwise serves if
//! a winner or a replica that serves has its state.

use std::collections::BTreeMap;

use littleraft_core::{LogId, Membership, ReplicaId};

use super::digests::{Difference, DigestMismatch, DigestReport};

/// A comparison in which this replica takes part.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The entry that has requested the reports.
    pub(crate) position: LogId,
    pub(crate) reports: BTreeMap<ReplicaId, DigestReport>,
    /// Whether the leader has stopped waiting for the missing reports.
    pub(crate) is_closed: bool,
    /// Whether this replica has checked that its hash survives an encoding and decoding.
    pub(crate) is_checked: bool,
}

/// What the reports so far mean for one replica.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Verdict {
    /// Whether a majority has its state.
    pub(crate) is_confirmed: bool,
    /// Whether it is not known yet which replicas serve, because a report is missing.
    pub(crate) is_disputed: bool,
    /// Whether it has lost, and no missing report could change that.
    pub(crate) is_decided: bool,
    /// A winner from whose state its own has diverged.
    pub(crate) lost_to: Option<ReplicaId>,
    /// Whether it serves again if it is paused.
    pub(crate) may_resume: bool,
    /// Whether a replica has seen its hash change in an encoding and decoding.
    pub(crate) is_unstable: bool,
    pub(crate) mismatch: Option<DigestMismatch>,
}

impl Comparison {
    pub(crate) fn verdict(&self, ours: &DigestReport, members: &Membership) -> Verdict {
        let digest = |id| self.reports.get(&id).map(|report| report.digest);
        let has_majority = |value: &u64| members.has_quorum(|id| digest(id) == Some(*value));
        let majority = self.reports.values().map(|report| report.digest).find(has_majority);
        let voters = || members.voting_ids().map(|voter| voter.replica);
        // Another build may have this replica's state, but another hash.
        let has_reported =
            |id| self.reports.get(&id).is_some_and(|other| other.build == ours.build);
        let is_complete = voters().all(|id| members.is_witness(id) || has_reported(id));
        let is_over = majority.is_some() || is_complete || self.is_closed;
        let serving =
            voters().filter_map(|id| self.reports.get(&id)).filter(|report| !report.is_paused);
        let preferred = serving.min_by_key(|report| !report.is_leader).map(|report| report.digest);
        let winner = if is_over { majority.or(preferred) } else { None };

        let mismatches = self.reports.iter().filter_map(|(peer, theirs)| {
            let difference = self.difference(ours, theirs)?;
            let is_outvoted = theirs.digest != ours.digest && Some(theirs.digest) == majority;
            Some(DigestMismatch { index: ours.index, peer: *peer, is_outvoted, difference })
        });
        let lost_to = mismatches.clone().find(|mismatch| {
            mismatch.difference == Difference::State && digest(mismatch.peer) == winner
        });
        let is_served = |report: &DigestReport| report.digest == ours.digest && !report.is_paused;
        let is_shared = winner == Some(ours.digest) || self.reports.values().any(is_served);
        Verdict {
            is_confirmed: majority == Some(ours.digest),
            is_disputed: !is_over && !self.reports.values().all(is_served),
            is_decided: lost_to.is_some() && (majority.is_some() || is_complete),
            lost_to: lost_to.map(|mismatch| mismatch.peer),
            may_resume: is_over && is_shared && lost_to.is_none(),
            is_unstable: self.is_unstable(),
            mismatch: mismatches.rev().max_by_key(|found| (found.difference, found.is_outvoted)),
        }
    }

    /// Returns whether the state of a replica that serves differs from `ours`, so that one of the
    /// two may be paused.
    pub(crate) fn has_diverged_from(&self, ours: &DigestReport) -> bool {
        let mut serving = self.reports.values().filter(|theirs| !theirs.is_paused);
        serving.any(|theirs| self.difference(ours, theirs) == Some(Difference::State))
    }

    /// Returns how two reports differ, unless they are equal or come from different functions.
    fn difference(&self, one: &DigestReport, other: &DigestReport) -> Option<Difference> {
        let is_same_build = one.build.is_some() && one.build == other.build;
        if (one.version, one.is_automatic) != (other.version, other.is_automatic) {
            None
        } else if one.digest == other.digest {
            let differ = one.responses? != other.responses?;
            (is_same_build && differ).then_some(Difference::Responses)
        } else if !is_same_build {
            Some(Difference::Build)
        } else if self.is_unstable() {
            Some(Difference::Encoding)
        } else {
            Some(Difference::State)
        }
    }

    fn is_unstable(&self) -> bool {
        self.reports.values().any(|report| report.is_unstable)
    }
}

#[cfg(test)]
mod tests {
    use littleraft_core::Member;

    use super::*;

    fn state(digest: u64) -> DigestReport {
        DigestReport { digest, build: Some(1), ..DigestReport::default() }
    }

    fn leader(report: DigestReport) -> DigestReport {
        DigestReport { is_leader: true, ..report }
    }

    fn paused(report: DigestReport) -> DigestReport {
        DigestReport { is_paused: true, ..report }
    }

    fn upgraded(report: DigestReport) -> DigestReport {
        DigestReport { build: Some(2), ..report }
    }

    /// Returns the verdict of each replica that has reported.
    fn verdicts(voters: u64, reports: &[DigestReport], is_closed: bool) -> Vec<Verdict> {
        let members = Membership::initial((1..=voters).map(|id| Member::voter(id, "")));
        let by_id = (1..).map(ReplicaId).zip(reports.iter().copied()).collect();
        let comparison = Comparison { reports: by_id, is_closed, ..Comparison::default() };
        reports.iter().map(|ours| comparison.verdict(ours, &members)).collect()
    }

    /// Returns the replicas that are paused after the comparison.
    fn losers(voters: u64, reports: &[DigestReport], is_closed: bool) -> Vec<u64> {
        let outcomes = (1..).zip(reports.iter().zip(verdicts(voters, reports, is_closed)));
        let is_paused = |report: &DigestReport, verdict: &Verdict| {
            verdict.lost_to.is_some() || (report.is_paused && !verdict.may_resume)
        };
        let paused = outcomes.filter(|(_, (report, verdict))| is_paused(report, verdict));
        paused.map(|(id, _)| id).collect()
    }

    #[test]
    fn majority_wins_even_against_the_leader() {
        assert_eq!(losers(3, &[leader(state(1)), state(2), state(2)], false), [1]);
        assert_eq!(losers(5, &[1, 2, 2, 2].map(state), false), [1]);
        assert_eq!(losers(3, &[leader(state(1)), paused(state(2)), paused(state(2))], false), [1]);
    }

    #[test]
    fn leader_wins_without_a_majority() {
        assert_eq!(losers(3, &[state(1), leader(state(2)), state(3)], false), [1, 3]);
        assert_eq!(losers(4, &[state(1), state(1), state(2), leader(state(2))], false), [1, 2]);
    }

    #[test]
    fn tie_waits_for_the_missing_report() {
        let tie = [state(1), leader(state(2))];
        assert!(verdicts(3, &tie, false).iter().all(|verdict| verdict.is_disputed));
        assert!(losers(3, &tie, false).is_empty());
        assert_eq!(losers(3, &tie, true), [1]);
        assert!(!verdicts(3, &tie, true)[0].is_decided);
        assert!(verdicts(2, &tie, false)[0].is_decided);
    }

    #[test]
    fn paused_replica_never_wins_a_tie() {
        assert_eq!(losers(3, &[paused(leader(state(1))), state(2)], true), [1]);
        let all_paused = [1, 2, 3].map(state).map(paused);
        assert_eq!(losers(3, &all_paused, true), [1, 2, 3]);
        assert!(!verdicts(3, &all_paused, true)[0].is_decided);
    }

    #[test]
    fn paused_replica_resumes_with_one_that_serves_unless_both_lose() {
        let pair = [paused(state(1)), state(1)];
        assert!(verdicts(5, &pair, false).iter().all(|verdict| verdict.is_disputed));
        assert!(losers(5, &pair, true).is_empty());
        assert_eq!(losers(5, &[pair[0], pair[1], leader(state(2))], true), [1, 2]);
    }

    #[test]
    fn learner_is_paused_but_does_not_vote() {
        assert_eq!(losers(1, &[state(1), state(2), state(2)], false), [2, 3]);
    }

    #[test]
    fn only_the_same_build_pauses() {
        assert!(losers(3, &[upgraded(state(1)), state(2), state(2)], true).is_empty());
        assert_eq!(losers(3, &[state(1), state(2), upgraded(state(2))], false), [1]);
        let unknown = |digest| DigestReport { build: None, ..state(digest) };
        assert!(losers(3, &[1, 2, 2].map(unknown), true).is_empty());
        assert_eq!(losers(3, &[paused(upgraded(state(1))), state(2), state(2)], true), [1]);
    }

    #[test]
    fn third_digest_of_another_build_decides_nothing() {
        let reports = [leader(state(1)), state(2), upgraded(state(3))];
        assert_eq!(losers(3, &reports, true), [2]);
        assert!(!verdicts(3, &reports, true)[1].is_decided);
    }

    #[test]
    fn other_function_is_not_compared() {
        let version = DigestReport { version: Some(1), ..state(1) };
        for other in [version, DigestReport { is_automatic: true, ..state(1) }] {
            let verdicts = verdicts(3, &[other, state(2), state(2)], true);
            assert!(verdicts.iter().all(|verdict| verdict.mismatch.is_none()));
        }
    }

    #[test]
    fn unstable_hash_pauses_nobody() {
        let unstable = DigestReport { is_unstable: true, ..state(2) };
        assert!(losers(3, &[state(1), unstable, state(3)], true).is_empty());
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
    fn replicas_that_serve_agree_and_never_become_none() {
        let values = [1, 2, 3].map(state).into_iter().flat_map(|report| [report, paused(report)]);
        let values: Vec<_> = values.collect();
        for (voters, number) in (4..=7).flat_map(|n| (0..6_usize.pow(4)).map(move |at| (n, at))) {
            let mut reports = [0, 1, 2, 3].map(|at| values[number / 6_usize.pow(at) % 6]);
            reports[2].is_leader = true;
            let losers = losers(voters, &reports, true);
            let left = (1..).zip(reports).filter(|(id, _)| !losers.contains(id));
            let left: Vec<_> = left.map(|(_, report)| report.digest).collect();
            assert!(left.iter().all(|digest| *digest == left[0]), "{reports:?}");
            let was_served = reports.iter().any(|report| !report.is_paused);
            assert!(!left.is_empty() || !was_served, "{reports:?}");
        }
    }
}
