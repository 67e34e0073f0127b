//! How a leader replies to a join request.

use littleraft_core::Change;
use littleraft_core::join::JoinRejection::{AddressOf, NotListed, OtherAddress, Token, Witness};
use littleraft_core::join::JoinRequest;
use littleraft_core::message::AppendEntries;

use super::*;
use crate::Replica;
use crate::internal::WITNESS;
use crate::raft_loop::peers::admission::plan_change;
use crate::raw::{JoinPolicy, RawStateMachine};
use crate::tests::fixture::{self, Journal, Node, Tasks, TestDisk};

#[test]
fn leader_plans_a_change_or_rejects_the_request() {
    // Replicas 1 to 3 have joined. An operator has added replica 4, which has not.
    let mut listed = membership(4);
    listed.members[3].directory_id = None;
    let right = Some(listed.token_hash);
    let wrong = Some(7);
    let new = |id: u64| MemberId::new(id, 200);
    let claim = |id| Ok(Change::Claim(new(id)));
    let add = |witness| {
        Ok(Change::Add(Member { directory_id: Some(200), witness, ..Member::voter(5, "5") }))
    };
    // The id, address, token, `may_add` and `witness` of a request, and the expected result.
    for row in [
        (2, "2", right, false, false, claim(2)),
        (2, "2", None, true, false, claim(2)),
        (2, "2", wrong, true, false, Err(Token)),
        (2, "2", right, false, true, Err(Witness)),
        (2, "5", right, true, false, Err(OtherAddress("2".into()))),
        (2, "3", right, true, false, Err(AddressOf(ReplicaId(3)))),
        (4, "4", right, false, false, claim(4)),
        (4, "4", wrong, true, false, claim(4)),
        (4, "4", wrong, false, false, Err(Token)),
        (4, "5", right, true, false, Err(OtherAddress("4".into()))),
        (5, "4", wrong, true, false, Err(AddressOf(ReplicaId(4)))),
        (5, "2", right, false, false, Err(AddressOf(ReplicaId(2)))),
        (5, "5", right, false, false, Err(NotListed)),
        (5, "5", wrong, true, false, Err(Token)),
        (5, "5", right, true, false, add(false)),
        (5, "5", right, true, true, add(true)),
        (5, "5", None, true, false, Err(Token)),
        (2, "5", None, true, false, Err(Token)),
    ] {
        let (id, address, token_hash, may_add, witness, ref expected) = row;
        let request = JoinRequest {
            address: address.into(),
            witness,
            token_hash,
            may_add,
            initial_members: Vec::new(),
        };
        let plan = |admission| plan_change(&listed, new(id), &request, admission);
        assert_eq!(plan(JoinPolicy::WithToken), *expected, "{row:?}");
        let is_unlisted = (id, address) == (5, "5");
        assert_eq!(plan(JoinPolicy::ListedOnly) == Err(NotListed), is_unlisted, "{row:?}");
        if token_hash.is_none() {
            assert_ne!(plan(JoinPolicy::TokenOptional), Err(Token), "{row:?}");
        } else {
            assert_eq!(plan(JoinPolicy::TokenOptional), *expected, "{row:?}");
        }
    }
}

/// Returns the reply of a new leader to a member that has lost its data.
fn reply_of_leader<M: RawStateMachine>(
    machine: fn() -> M,
    witness: bool,
) -> Result<Membership, JoinCause> {
    let mut first = SnapshotMeta { membership: membership(3), ..SnapshotMeta::default() };
    first.membership.members[0].witness = witness;
    let mut leader = Node::new(
        Replica::builder(1).idle(1),
        machine,
        TestDisk::of_member(member_id(1), &first),
        &fixture::Settings::default(),
        Tasks::new(1, Default::default()),
    );
    // A witness with an empty log cannot be elected.
    let append =
        AppendEntries { entries: [fixture::command(1, "")].into(), ..fixture::empty_append() };
    leader.deliver(Message {
        cluster: CLUSTER,
        from: member_id(2),
        to: member_id(1),
        body: Body::AppendEntries(append),
        ..fixture::heartbeat()
    });
    leader.elect();

    let mut wiped = empty(3);
    wiped.own.id = MemberId::new(3, 200);
    drop(poll(&mut wiped, START));
    leader.deliver(*wiped.outbox.remove(0).1);
    for (_, reply) in leader.sent.try_iter() {
        wiped.handle(START, *reply);
    }
    poll(&mut wiped, START)
}

/// An admitted joiner may discard its data, which a witness cannot replace.
#[test]
fn witness_leader_admits_nobody() {
    assert_eq!(reply_of_leader(Journal::default, false), rejected(1, JoinRejection::InProgress));
    assert_eq!(reply_of_leader(|| WITNESS, true), rejected(1, JoinRejection::NoLeader));
}
