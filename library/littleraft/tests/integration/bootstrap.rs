//! How the initial members create a cluster, and when they must not.

use littleraft::Builder;
use littleraft::error::{ProposeError, ReadError, Unavailable};
use littleraft::internal::JoinCause;
use littleraft::request::ProposeOptions;
use littleraft_core::join::JoinRejection;

use crate::common::hosts::{
    FIRST, Hosts, await_healthy, await_joining, await_rejection, commands, with_short_timeout,
    with_token,
};
use crate::common::{Journal, await_joined, stop, test_config, wait};

#[test]
fn bootstrap_waits_for_all_initial_members() {
    Hosts::on_each_transport(|hosts| {
        let majority = [1, 2].map(|id| hosts.start(hosts.initial(id, 3)));
        let proposed = majority[1].propose(FIRST.into());
        for replica in &majority {
            await_joining(replica, &JoinCause::MissingMembers(vec![3.into()]));
            assert_eq!(replica.status().cluster_id, None);
            assert!(!replica.started().is_ready());
        }

        let third = hosts.start(hosts.initial(3, 3));
        assert_eq!(wait(proposed), Ok(1));
        await_healthy(&third);
        let status = third.status();
        assert_eq!(status.cluster_id, majority[1].status().cluster_id);
        assert_eq!((status.joining, status.repair), (None, None));
    });
}

#[test]
fn different_settings_block_the_bootstrap_until_they_are_corrected() {
    let mistakes: [fn(&Hosts) -> Builder<Journal>; 3] = [
        |hosts| with_token(hosts.initial(2, 3), "other"),
        |hosts| hosts.initial(2, 4),
        |hosts| {
            let config = test_config(|config| config.witnesses = vec![3.into()]);
            hosts.initial(2, 3).config(config)
        },
    ];
    for mistake in mistakes {
        let hosts = Hosts::new();
        let [first, _third] = [1, 3].map(|id| hosts.start(hosts.initial(id, 3)));
        let second = hosts.start(mistake(&hosts));
        await_rejection(&first, &JoinRejection::OtherSettings);
        await_rejection(&second, &JoinRejection::OtherSettings);
        stop([second]);
        await_joined(&hosts.start(hosts.initial(2, 3)));
    }
}

#[test]
fn equivalent_address_spellings_are_accepted() {
    let hosts = Hosts::tcp();
    let respell = |(id, address): (u64, String)| (id, address.replace("127.0.0.1", "LocalHost"));
    let respelled = |id| hosts.builder(id).members(hosts.members(3).into_iter().map(respell));
    let [first, second, third] = [hosts.initial(1, 3), respelled(2), hosts.initial(3, 3)]
        .map(|builder| hosts.start(builder));
    assert_eq!(wait(second.propose("together".into())), Ok(1));
    await_joined(&third);
    stop([first]);
    assert_eq!(commands(&hosts.start(respelled(1))), ["together"]);
}

#[test]
fn restart_ignores_changed_bootstrap_settings() {
    let hosts = Hosts::new();
    stop(hosts.start_three());
    let changed_settings = [hosts.initial(1, 1), hosts.idle(2), hosts.joining(3, 5)];
    let replicas = changed_settings.map(|builder| hosts.start(with_token(builder, "other")));
    replicas.iter().for_each(await_healthy);
    hosts.await_report(1, "token differs");
}

/// The operator has extended the list of initial members, instead of using `join`.
#[test]
fn rejected_replica_reports_peer_and_reason() {
    let hosts = Hosts::new();
    let [first, _second, _third] = hosts.start_three();
    let fourth = hosts.start(with_short_timeout(hosts.initial(4, 4)));
    await_rejection(&fourth, &JoinRejection::NotListed);
    let proposed = wait(fourth.propose("x".into()));
    let Err(ProposeError::Unavailable(Unavailable::Rejected(rejected))) = proposed else {
        panic!("expected a rejection, got {proposed:?}");
    };
    assert!(rejected.to_string().contains("start it with `join`"), "{rejected:?}");
    let read = wait(fourth.read(|_| ()));
    assert!(matches!(read, Err(ReadError::Unavailable(Unavailable::Rejected(_)))), "{read:?}");
    assert_eq!(first.status().membership.members.len(), 3);
}

#[test]
fn wiped_majority_does_not_bootstrap_again() {
    let hosts = Hosts::new();
    stop(hosts.start_three());
    let wiped = [1, 2].map(|id| {
        hosts.wipe(id);
        hosts.start(hosts.initial(id, 3))
    });
    await_joining(&wiped[0], &JoinCause::MissingMembers(vec![3.into()]));

    let _third = hosts.start(hosts.initial(3, 3));
    for replica in &wiped {
        await_joining(replica, &JoinCause::ExistingCluster(hosts.address(3).into()));
        assert_eq!(replica.status().cluster_id, None);
    }
    hosts.assert_data_is_kept(3);
}

/// Only the data directories are deleted. The member files next to them still name the old cluster,
/// but they do not block a bootstrap, because none of its members has any data left.
#[test]
fn cluster_is_bootstrapped_again_once_all_members_are_empty() {
    let hosts = Hosts::new();
    let old = hosts.start_three();
    let old_cluster = old[0].status().cluster_id;
    stop(old);
    for host in 1..=3 {
        hosts.delete_data(host);
    }
    let [first, ..] = hosts.start_three();
    assert_ne!(first.status().cluster_id, old_cluster);
}

#[test]
fn rebuilt_cluster_rejects_old_sessions() {
    let hosts = Hosts::new();
    let replica = hosts.start(hosts.initial(1, 1));
    let mut session = wait(replica.register_session()).unwrap();
    assert_eq!(wait(replica.propose("a".into())), Ok(1));
    stop([replica]);
    hosts.wipe(1);

    let rebuilt = hosts.start(hosts.initial(1, 1));
    wait(rebuilt.register_session()).unwrap();
    let options = ProposeOptions::new().request_id(session.next_request_id());
    let result = wait(rebuilt.propose_with("b".into(), options));
    assert!(matches!(result, Err(ProposeError::SessionExpired { .. })));
    assert!(commands(&rebuilt).is_empty());
}

#[test]
fn request_before_the_bootstrap_names_the_missing_members() {
    let hosts = Hosts::new();
    let first = hosts.start(with_short_timeout(hosts.initial(1, 3)));
    let error = wait(first.propose(FIRST.into())).unwrap_err();
    assert!(error.to_string().contains("waiting for replica 2, replica 3"), "{error}");
}
