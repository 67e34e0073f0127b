//! Sessions and joining replicas belong to one cluster.

use littleraft::cluster::{MemberChange, ReplicaId};
use littleraft::error::{ProposeError, StartError};
use littleraft::request::ProposeOptions;
use littleraft::storage::{HardState, Identity, MemoryStorage, Storage, Write};
use littleraft::{Builder, Replica};

use crate::common::{
    Journal, TestCluster, await_start, members, outcome, stop, test_builder, timing,
};

type Host = (u64, String);

fn builder(id: u64, token: &str) -> Builder<Journal> {
    test_builder(id)
        .storage(MemoryStorage::new())
        .timing(timing())
        .bootstrap(|it| it.token = token.into())
}

fn bootstrap(host: &Host, token: &str) -> Replica<Journal> {
    let replica = builder(host.0, token)
        .members([host.clone()])
        .start(Journal::default)
        .and_then(await_start)
        .unwrap();
    assert_eq!(count(&replica), 0);
    replica
}

fn join(host: &Host, at: &Host, token: &str) -> Result<Replica<Journal>, StartError> {
    builder(host.0, token)
        .address(&host.1)
        .join([&at.1])
        .start(Journal::default)
        .and_then(await_start)
}

fn count(replica: &Replica<Journal>) -> usize {
    outcome(replica.read(|it| it.commands.len())).unwrap()
}

fn add_learner(leader: &Replica<Journal>, host: &Host) {
    outcome(leader.change_members(MemberChange::new().add_learner(host.0, &host.1))).unwrap();
}

#[test]
fn rebuilt_cluster_rejects_old_sessions() {
    let hosts = members(1);
    let replica = bootstrap(&hosts[0], "");
    let request_id = outcome(replica.register_session())
        .unwrap()
        .next_request_id();
    assert_eq!(outcome(replica.propose("a".into())), Ok(1));
    stop([replica]);

    let rebuilt = bootstrap(&hosts[0], "");
    outcome(rebuilt.register_session()).unwrap();
    let result =
        outcome(rebuilt.propose_with("b".into(), ProposeOptions::new().request_id(request_id)));
    assert!(matches!(result, Err(ProposeError::SessionExpired { .. })));
    assert_eq!(count(&rebuilt), 0);
}

#[test]
fn join_requires_the_token_unless_it_is_omitted_or_the_member_was_added() {
    let hosts = members(4);
    let first = bootstrap(&hosts[0], "production");
    let _without_token = join(&hosts[1], &hosts[0], "").unwrap();
    add_learner(&first, &hosts[2]);
    join(&(3, hosts[3].1.clone()), &hosts[0], "staging").expect_err("the address differs");
    let _added = join(&hosts[2], &hosts[0], "staging").unwrap();
    // Both have adopted the cluster's token.
    for at in &hosts[..3] {
        let error = join(&hosts[3], at, "staging").unwrap_err();
        assert!(error.to_string().contains("different token"), "{error}");
    }
    assert_eq!(first.status().members.len(), 3);
    join(&hosts[3], &hosts[2], "production").unwrap();
}

#[test]
fn promotion_waits_for_the_learner() {
    let hosts = members(3);
    let first = bootstrap(&hosts[0], "");
    hosts[1..].iter().for_each(|host| add_learner(&first, host));
    let promote = |id: u64| MemberChange::new().promote(id);
    outcome(first.change_members(promote(3).no_wait_for_promotion())).unwrap_err();
    let [second, third] = [2, 3].map(|id| first.change_members(promote(id)));
    let _learners = [1, 2].map(|at| join(&hosts[at], &hosts[0], "").unwrap());
    assert!(outcome(second).unwrap().is_voter(ReplicaId(2)));
    assert!(outcome(third).unwrap().is_voter(ReplicaId(3)));
}

#[test]
fn rolled_back_replica_refuses_to_start() {
    let mut cluster = TestCluster::new(1);
    cluster.kill(1);
    let mut storage = cluster.storages[0].clone();
    let identity: Identity = storage.identity().unwrap().unwrap();
    let hard_state = HardState {
        is_rolled_back: true,
        ..storage.open(&identity).unwrap().restored.hard_state
    };
    storage
        .append(&[Write {
            number: 0,
            hard_state,
            base: None,
            entries: [].into(),
        }])
        .unwrap();
    drop(storage);
    assert!(matches!(
        cluster
            .builder(1)
            .start(Journal::default)
            .and_then(await_start),
        Err(StartError::RolledBack)
    ));
}
