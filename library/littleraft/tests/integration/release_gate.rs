//! A cluster uses no encoding that 0.4.0 lacks, until all its members run a later release.

use littleraft::Replica;
use littleraft::error::{MembersError, ProposeError};
use littleraft::membership::ReplicaId;
use littleraft_core::join::JoinOutcome;
use littleraft_core::message::Body;
use serde_json::Value;

use crate::common::filter::Filter;
use crate::common::hosts::{Hosts, await_status, await_voters, make_leader, read};
use crate::common::{stop, wait};
use crate::exact_values::{Command, Jobs, finish_twice, start};

/// Starts three members, of which the third announces no release, like 0.4.0.
fn start_mixed(hosts: &Hosts) -> [Replica<Jobs>; 3] {
    let transport = Filter::editing(hosts.hub().transport(3), |body| match body {
        Body::Pong(ping, _) => ping.release = None,
        Body::JoinReply(reply) => {
            if let JoinOutcome::NoCluster { release, .. } = &mut reply.outcome {
                *release = None;
            }
        }
        _ => {}
    });
    let builders =
        [hosts.initial(1, 3), hosts.initial(2, 3), hosts.initial(3, 3).cluster(transport)];
    let replicas = builders.map(|builder| start(hosts, builder));
    replicas.iter().for_each(await_voters);
    make_leader(&replicas[0]);
    replicas
}

/// Upgrades the third member, and finishes the upgrade.
fn upgrade(hosts: &Hosts, [first, _, old]: &[Replica<Jobs>; 3]) -> Replica<Jobs> {
    let Err(MembersError::NotUpgraded { older, .. }) = wait(first.finish_upgrade()) else {
        panic!("the upgrade should wait for the old member");
    };
    assert_eq!(older, [ReplicaId(3)]);
    stop([old.clone()]);
    let upgraded = start(hosts, hosts.initial(3, 3));
    read(&upgraded, |_| ());
    assert_eq!(wait(first.finish_upgrade()), Ok(0));
    upgraded
}

#[test]
fn command_is_rejected_until_the_upgrade_is_finished() {
    let hosts = Hosts::new();
    let replicas = start_mixed(&hosts);
    let null = || Command::Set(1, Some(Value::Null));
    let result = wait(replicas[1].propose(null()));
    assert!(matches!(&result, Err(ProposeError::Invalid(text)) if text.contains("finish_upgrade")));

    stop([upgrade(&hosts, &replicas)]);
    // A replica that starts learns of the upgrade only after the proposal.
    let third = start(&hosts, hosts.initial(3, 3));
    assert_eq!(wait(third.propose(null())), Ok(None));
}

#[test]
fn snapshot_fails_until_the_upgrade_is_finished() {
    let cases = [
        (Command::Finish(1, Value::Null), "(at `results`)"),
        (Command::MakeDirectories(128), "(at `root.children."),
    ];
    for (command, path) in cases {
        let hosts = Hosts::new();
        let replicas = start_mixed(&hosts);
        wait(replicas[0].propose(command)).unwrap();
        let error = wait(replicas[0].take_snapshot()).unwrap_err().to_string();
        assert!(error.contains("finish_upgrade") && error.contains(path), "{error}");

        let _third = upgrade(&hosts, &replicas);
        read(&replicas[0], |_| ());
        wait(replicas[0].take_snapshot()).unwrap();
    }
}

#[test]
fn response_is_not_stored_until_the_upgrade_is_finished() {
    let hosts = Hosts::new();
    let replicas = start_mixed(&hosts);
    for job in [1, 2] {
        wait(replicas[0].propose(Command::Finish(job, Value::Null))).unwrap();
    }
    assert!(matches!(finish_twice(&replicas[0], 1), Err(ProposeError::ResponseDiscarded { .. })));
    let _third = upgrade(&hosts, &replicas);
    assert_eq!(finish_twice(&replicas[0], 2), Ok(Some(Value::Null)));
}

#[test]
fn vector_of_bytes_is_not_packed_for_an_old_member() {
    let hosts = Hosts::new();
    let replicas = start_mixed(&hosts);
    wait(replicas[0].propose(Command::Store(vec![0xff; 100_000]))).unwrap();
    await_status(&replicas[0], |status| status.log_bytes > 200_000);
}
