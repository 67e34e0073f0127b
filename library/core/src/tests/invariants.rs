//! Tests that each kind of invariant stops a step that breaks it.

use crate::figure2::server::ServerState;
use crate::{
    Config, Identity, Index, Input, Member, MemberId, Membership, Now, Raft, ReplicaId, Restored,
    SnapshotMeta, Term,
};

/// Runs `bug` on a sole voter that has committed the first entry of its term.
fn step_leader(bug: fn(&mut Raft)) {
    let identity = Identity { cluster: 9, replica: ReplicaId(1), directory_id: 5 };
    let member = Member { directory_id: Some(5), ..Member::voter(1, "one") };
    let base = SnapshotMeta { membership: Membership::initial([member]), ..Default::default() };
    let restored = Restored { base, ..Restored::default() };
    let now = Now::default();
    let mut raft = Raft::new(Config::new(&identity, 7), restored, now).unwrap();
    raft.step(now, Input::Wake);
    while let Some(write) = raft.outputs(now).write {
        raft.step(now, Input::Synced(write.id));
    }
    assert_eq!(raft.commit_index(), 1);
    raft.checked(bug);
}

#[test]
#[should_panic = "the term fell from 1 to 0"]
fn term_never_falls() {
    step_leader(|raft| raft.server.current_term = Term::ZERO);
}

#[test]
#[should_panic = "two votes in term 1"]
fn vote_never_changes_within_a_term() {
    step_leader(|raft| raft.server.voted_for = Some(MemberId::new(2, 6)));
}

#[test]
#[should_panic = "the committed entry 1@1 was removed"]
fn committed_entry_is_never_removed() {
    step_leader(|raft| raft.server.log.truncate(Index(1)));
}

#[test]
#[should_panic = "expected applied <= committed <= last, but found [2, 1, 1]"]
fn only_committed_entries_are_applied() {
    step_leader(|raft| raft.server.last_applied = Index(2));
}

#[test]
#[should_panic = "expected match < next <= last + 1"]
fn next_index_is_above_match_index() {
    step_leader(|raft| {
        if let ServerState::Leader(leader) = &mut raft.state {
            leader.peers.insert(MemberId::new(2, 6), Default::default());
        }
    });
}
