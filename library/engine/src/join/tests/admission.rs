//! How a leader answers a join request.

use littleraft_core::join::JoinRejection::{AddressOf, NotListed, OtherAddress, Token, Witness};
use littleraft_core::join::JoinRequest;
use littleraft_core::message::RequestVoteReply;
use littleraft_core::{Change, Config, Identity, Input, Now, Restored, State};

use super::*;
use crate::engine::admission::plan_change;
use crate::{Engine, EngineInput};

#[test]
fn leader_plans_a_change_or_rejects_the_request() {
    // Replicas 1 to 3 have joined. An operator has added replica 4, which has not.
    let mut listed = membership(4);
    listed.members[3].directory_id = None;
    let (right, wrong) = (Some(listed.token_hash), Some(7));
    let new = |id: u64| MemberId::new(id, 200);
    let claim = |id| Ok(Change::Claim(new(id)));
    let add = |witness| {
        Ok(Change::Add(Member {
            directory_id: Some(200),
            witness,
            ..Member::voter(5, "5")
        }))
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
        (5, "5", None, true, true, add(true)),
    ] {
        let (id, address, token_hash, may_add, witness, ref expected) = row;
        let request = JoinRequest {
            address: address.into(),
            witness,
            token_hash,
            may_add,
            initial_members: Vec::new(),
        };
        assert_eq!(
            plan_change(&listed, new(id), &request),
            *expected,
            "{row:?}"
        );
    }
}

/// Returns replica 1 of three, which has just been elected, and the time of its election.
fn leader(witness: bool) -> (Engine<Nothing>, Now) {
    let identity = Identity {
        cluster: CLUSTER,
        replica: ReplicaId(1),
        directory_id: member_id(1).directory_id,
    };
    let (mut config, mut log) = (Config::new(&identity, 1), Restored::default());
    log.base.membership = membership(3);
    (config.witness, log.base.membership.members[0].witness) = (witness, witness);
    let mut now = Now::default();
    let mut engine = Engine::new(config, Default::default(), log, 0, [], now).unwrap();
    now.monotonic = 60 * SECOND;
    engine.wake(now);
    // The pre-vote, the write of the new term, and the vote.
    for _ in 0..3 {
        let outputs = engine.take_outputs(now);
        if let Some(work) = outputs.write {
            engine.handle(now, EngineInput::Raft(Input::Synced(work.write.number)));
        }
        for mut message in outputs.messages {
            if let Body::RequestVote(request) = message.body {
                (message.from, message.to) = (message.to, message.from);
                message.body = Body::RequestVoteReply(RequestVoteReply {
                    number: request.number,
                    kind: request.kind,
                    granted: true,
                    sent: request.sent,
                });
                engine.handle(now, EngineInput::message(message));
            }
        }
    }
    assert_eq!(engine.raft().state(), State::Leader);
    (engine, now)
}

/// An admitted joiner may discard its data, which a witness cannot replace.
#[test]
fn witness_leader_admits_nobody() {
    for (witness, reason) in [
        (false, JoinRejection::InProgress),
        (true, JoinRejection::NoLeader),
    ] {
        let (mut engine, now) = leader(witness);
        let mut wiped = Joiner::new(settings(3), MemberId::new(3, 200), false, 1, Data::Empty);
        drop(poll(&mut wiped, 0));
        let request = EngineInput::message(wiped.outbox.remove(0).1);
        for reply in engine.step(now, [request]).messages {
            wiped.handle(0, *reply);
        }
        assert_eq!(poll(&mut wiped, 0), rejected(1, reason));
    }
}
