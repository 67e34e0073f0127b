//! Derives the health of the cluster from that of its members.

use crate::frame::{Condition, Fault, Health, MemberRole, Replica, State, Verdict};

/// Returns the running leader with the highest term. An earlier one may not have stepped down yet.
pub fn leader(replicas: &[Replica]) -> Option<&Replica> {
    let running = replicas.iter().filter(|replica| replica.condition == Condition::Runs);
    running.filter(|replica| replica.state == State::Leader).max_by_key(|leader| leader.term)
}

/// Returns the health of the cluster. Witnesses count toward the quorum.
pub fn health(replicas: &[Replica]) -> Health {
    let all = count_voters(replicas, |_| true);
    let mut health = Health {
        verdict: Verdict::Empty,
        leader: leader(replicas).map(|leader| leader.name.clone()),
        all,
        up: count_voters(replicas, |condition| condition == Condition::Runs),
        down: count_voters(replicas, |condition| condition == Condition::Down),
        needed: all / 2 + 1,
        members: members(replicas).count(),
        unreported: members(replicas).filter(|member| is_unreported(member)).count(),
    };
    if all > 0 {
        health.verdict = verdict(&health, replicas);
    }
    health
}

fn verdict(health: &Health, replicas: &[Replica]) -> Verdict {
    let unknown = count_voters(replicas, |condition| condition == Condition::Unknown);
    let silent = count_voters(replicas, |condition| condition == Condition::Silent);
    if health.up + unknown < health.needed {
        return if silent < health.needed { Verdict::NoMajority } else { Verdict::OutOfReach };
    }
    let Some(leader) = leader(replicas) else {
        return if unknown == 0 { Verdict::NoLeader } else { Verdict::NotFollowing };
    };
    if leader.faults.iter().any(|fault| matches!(fault, Fault::ApplyPaused | Fault::Diverged)) {
        Verdict::LeaderPaused
    } else if leader.faults.contains(&Fault::DiskFull) {
        Verdict::LeaderFull
    } else if leader.faults.contains(&Fault::CannotRead) {
        Verdict::LeaderSlow
    } else if unknown == 0 && health.up < health.all {
        Verdict::Degraded
    } else if members(replicas).any(has_problem) {
        Verdict::Faulty
    } else if health.unreported > 0 {
        Verdict::Partial
    } else {
        Verdict::Healthy
    }
}

fn members(replicas: &[Replica]) -> impl Iterator<Item = &Replica> {
    replicas.iter().filter(|replica| replica.role != MemberRole::None)
}

fn count_voters(replicas: &[Replica], is_counted: impl Fn(Condition) -> bool) -> usize {
    let voters = members(replicas).filter(|member| member.role != MemberRole::Learner);
    voters.filter(|voter| is_counted(voter.condition)).count()
}

fn has_problem(member: &Replica) -> bool {
    match member.condition {
        Condition::Runs => !member.faults.is_empty(),
        Condition::Unknown => false,
        _ => true,
    }
}

/// Returns whether a member is not known to have failed, but sends no reports either.
fn is_unreported(member: &Replica) -> bool {
    member.condition == Condition::Unknown
        || (member.condition == Condition::Runs && member.is_inferred)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Condition::{CutOff, Down, Runs, Silent, Unknown};

    /// Returns the verdict for three voters that are led by the first, after a `change`.
    fn verdict_after(change: impl FnOnce(&mut [Replica; 3])) -> Verdict {
        let mut replicas: [Replica; 3] = Default::default();
        replicas[0].state = State::Leader;
        change(&mut replicas);
        health(&replicas).verdict
    }

    #[test]
    fn conditions_determine_the_verdict() {
        for (conditions, expected) in [
            ([Runs, Runs, Runs], Verdict::Healthy),
            ([Runs, Runs, CutOff], Verdict::Degraded),
            ([Runs, Runs, Unknown], Verdict::Partial),
            ([Runs, CutOff, CutOff], Verdict::NoMajority),
            ([Down, Runs, Silent], Verdict::NoMajority),
            ([Silent, Runs, Silent], Verdict::OutOfReach),
            ([Silent, Runs, Runs], Verdict::NoLeader),
            ([Unknown, Runs, Unknown], Verdict::NotFollowing),
        ] {
            let verdict = verdict_after(|replicas| {
                for (replica, condition) in replicas.iter_mut().zip(conditions) {
                    replica.condition = condition;
                }
            });
            assert_eq!(verdict, expected, "{conditions:?}");
        }
    }

    #[test]
    fn cluster_with_a_fault_is_not_healthy() {
        for (index, fault, expected) in [
            (0, Fault::ApplyPaused, Verdict::LeaderPaused),
            (0, Fault::DiskFull, Verdict::LeaderFull),
            (0, Fault::CannotRead, Verdict::LeaderSlow),
            (0, Fault::SnapshotFailing, Verdict::Faulty),
            (1, Fault::ApplyPaused, Verdict::Faulty),
            (1, Fault::Mismatch, Verdict::Faulty),
        ] {
            let verdict = verdict_after(|replicas| replicas[index].faults.push(fault));
            assert_eq!(verdict, expected, "{fault:?} on replica {index}");
        }
    }

    #[test]
    fn every_member_must_report_to_be_healthy() {
        assert_eq!(verdict_after(|replicas| replicas[2].is_inferred = true), Verdict::Partial);
        let verdict = verdict_after(|replicas| {
            replicas[2].role = MemberRole::Learner;
            replicas[2].condition = Silent;
        });
        assert_eq!(verdict, Verdict::Faulty);
    }
}
