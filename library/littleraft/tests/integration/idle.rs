//! Replicas that start before their cluster is known.

use std::fs;
use std::net::SocketAddr;

use littleraft::Replica;
use littleraft::cluster::{MemberChange, ReplicaId};
use littleraft::error::{MembersError, ProposeError};

use crate::common::{Dir, Journal, members, outcome, stop, test_builder, timing, until};

struct Hosts(Dir, Vec<(u64, String)>);

impl Hosts {
    fn new() -> Self {
        Self(Dir::new("idle"), members(4))
    }

    fn address(&self, id: u64) -> SocketAddr {
        self.1[id as usize - 1].1.parse().unwrap()
    }

    fn start(&self, id: u64, token: &str) -> Replica<Journal> {
        let builder = test_builder(id).data_dir(self.0.0.join(id.to_string()));
        let builder = builder.idle(self.address(id)).timing(timing());
        builder
            .bootstrap(|it| it.token = token.into())
            .start(Journal::default)
            .unwrap()
    }
}

#[test]
fn idle_replica_rejects_requests_and_can_be_stopped() {
    let hosts = Hosts::new();
    let replica = hosts.start(1, "");
    assert_eq!(
        outcome(replica.propose("a".into())),
        Err(ProposeError::NoLeader)
    );
    assert_eq!(outcome(replica.stop()), Ok(()));
}

#[test]
fn idle_replica_accepts_only_a_cluster_with_its_token() {
    let hosts = Hosts::new();
    let [first, second, foreign] =
        [(1, "a"), (2, "a"), (3, "b")].map(|(id, token)| hosts.start(id, token));
    outcome(first.initialize()).unwrap();
    outcome(first.change_members(MemberChange::new().add_learner(3, hosts.address(3)))).unwrap();
    let change = MemberChange::new()
        .add(2, hosts.address(2))
        .set_metadata(2, "https://two");
    outcome(first.change_members(change)).unwrap();
    assert_eq!(outcome(second.propose("a".into())), Ok(1));
    let members = second.status().membership();
    assert_eq!(
        members.member(ReplicaId(2)).unwrap().metadata,
        "https://two"
    );

    // The other replica has been pinged for longer, and can still start its own cluster.
    outcome(foreign.initialize()).unwrap();
    assert_eq!(outcome(foreign.propose("b".into())), Ok(1));
    assert_ne!(foreign.status().cluster_id, first.status().cluster_id);

    let change = MemberChange::new().set_metadata(2, "x".repeat(5_000));
    assert!(matches!(
        outcome(first.change_members(change)),
        Err(MembersError::TooLarge { .. })
    ));
}

#[test]
fn wiped_member_that_is_initialized_again_rejoins() {
    let hosts = Hosts::new();
    let [first, second, _third] = [1, 2, 3].map(|id| hosts.start(id, ""));
    outcome(first.initialize()).unwrap();
    for id in [2, 3] {
        outcome(first.change_members(MemberChange::new().add(id, hosts.address(id)))).unwrap();
    }
    assert_eq!(outcome(second.propose("a".into())), Ok(1));
    stop([first]);
    fs::remove_dir_all(hosts.0.0.join("1")).unwrap();

    let first = hosts.start(1, "");
    outcome(first.initialize()).unwrap();
    let commands = until("a read", || {
        outcome(first.read(|it| it.commands.clone())).ok()
    });
    assert_eq!(commands, ["a"]);
}
