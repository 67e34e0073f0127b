use alloc::vec;
use alloc::vec::Vec;

use crate::{Member, MemberId, Membership, Replacement, ReplicaId, Role};

fn with_voters(voters: u64) -> Membership {
    Membership::initial((1..=voters).map(|id| Member::voter(id, "")))
}

/// Finds the highest value that a majority of the voters has reached, by brute force.
fn brute_force(voters: &[u64], values: &[u64]) -> u64 {
    let value = |id: &u64| values[*id as usize];
    let is_reached =
        |least: u64| 2 * voters.iter().filter(|id| value(id) >= least).count() > voters.len();
    let reached = values.iter().copied().filter(|&least| is_reached(least));
    reached.max().unwrap_or(0)
}

/// Returns all assignments of the values 0 to 3 to `count` replicas.
fn all_values(count: u32) -> impl Iterator<Item = Vec<u64>> {
    (0..4u64.pow(count))
        .map(move |code| (0..count).map(|digit| code / 4u64.pow(digit) % 4).collect())
}

/// Returns a joint configuration of five members with the given new and old voters.
fn joint(incoming: &[u64], outgoing: &[u64]) -> Membership {
    let role = |half: &[u64], id| half.contains(&id).then_some(Role::Voter);
    let members = (1..=5).map(|id| Member {
        role: role(outgoing, id),
        next_role: role(incoming, id),
        ..Member::voter(id, "")
    });
    Membership::initial(members)
}

#[test]
fn majorities_match_brute_force() {
    for voters in 1..=8 {
        let membership = with_voters(voters);
        for values in all_values(voters as u32) {
            let values: Vec<u64> = [vec![0], values].concat();
            let reached = membership.reached_by_quorum(|id| values[id.replica.0 as usize]);
            assert_eq!(
                reached,
                brute_force(&(1..=voters).collect::<Vec<_>>(), &values),
                "{voters}: {values:?}"
            );
        }
    }
}

#[test]
fn joint_quorum_needs_both_majorities() {
    let halves = [vec![1, 2, 3], vec![3, 4], vec![2, 3, 4, 5], vec![5], vec![1, 2]];
    for incoming in &halves {
        for outgoing in &halves {
            let membership = joint(incoming, outgoing);
            for values in all_values(5) {
                let values: Vec<u64> = [vec![0], values].concat();
                let both = brute_force(incoming, &values).min(brute_force(outgoing, &values));
                assert_eq!(membership.reached_by_quorum(|id| values[id.replica.0 as usize]), both);
            }
        }
    }
}

#[test]
fn quorum_ignores_learners() {
    let mut membership = with_voters(3);
    membership.members.push(Member {
        role: Some(Role::Learner),
        next_role: Some(Role::Learner),
        ..Member::voter(9, "")
    });
    let reached = membership.reached_by_quorum(|id| {
        assert_ne!(id.replica, ReplicaId(9), "a learner was counted");
        id.replica.0
    });
    assert_eq!(reached, 2);
}

#[test]
fn replacement_counts_only_among_the_new_voters() {
    let old = MemberId::new(3, 103);
    let new = MemberId::new(3, 777);
    for is_promoted in [false, true] {
        let mut membership = with_voters(3);
        membership.members[2].directory_id = Some(old.directory_id);
        membership.members[2].replacement =
            Some(Replacement { directory_id: new.directory_id, is_promoted });
        let is_quorum_with_1 = |others: &[MemberId]| {
            membership.has_quorum_of(|id| id.replica == ReplicaId(1) || others.contains(&id))
        };
        assert!(!is_quorum_with_1(&[new]));
        assert_eq!(is_quorum_with_1(&[old]), !is_promoted);
        assert!(is_quorum_with_1(&[old, new]));
    }
}

#[test]
fn full_replica_threshold_matches_brute_force() {
    let enough = |voters: &[u64], values: &[u64]| {
        let full = voters.iter().filter(|id| **id != 5);
        let mut full: Vec<u64> = full.map(|id| values[*id as usize]).collect();
        full.sort_unstable();
        let needed = voters.len().div_ceil(2).min(full.len());
        full.get(full.len() - needed).copied().unwrap_or(0)
    };
    let halves = [vec![1, 2, 3], vec![3, 4], vec![2], vec![5], vec![1, 2, 5]];
    for incoming in &halves {
        for outgoing in &halves {
            let mut membership = joint(incoming, outgoing);
            membership.members[4].witness = true;
            for values in all_values(5) {
                let values: Vec<u64> = [vec![0], values].concat();
                let both = enough(incoming, &values).min(enough(outgoing, &values));
                assert_eq!(
                    membership.reached_by_enough_full_replicas(|id| values[id.replica.0 as usize]),
                    both
                );
            }
        }
    }
}
