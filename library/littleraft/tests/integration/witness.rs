//! Witnesses: a cluster of two full replicas and a witness on real disks, and the
//! operations that a witness rejects.

use std::path::Path;
use std::sync::Arc;

use littleraft::disk::{MemoryDisk, RealDisk};
use littleraft::error::{ChangeErrorKind, MembersError, StartError, TransferError};
use littleraft::membership::{MemberChange, ReplicaId, Role, Witness};
use littleraft::raw::RawStateMachine;
use littleraft::{Builder, Replica};
use littleraft_admin::offline::internal::Cause;
use littleraft_admin::offline::{Recovery, recover_cluster};
use littleraft_core::join::JoinRejection;
use littleraft_core::{HardState, Identity, LogId, Member, Membership, SnapshotMeta, Write};
use littleraft_wal::{Options, Wal};

use crate::common::hosts::{Hosts, await_leadership, await_rejection, find_leader};
use crate::common::log::stored_indices;
use crate::common::{
    Journal, Journals, VirtualTime, await_joined, await_start, read_commands, reduce_voters, stop,
    test_builder, test_config, timing, until, until_some, wait,
};

const WITNESS: u64 = 3;

/// Returns a builder for one of three initial members, the last of which is a witness.
fn builder<M: RawStateMachine>(hosts: &Hosts, id: u64) -> Builder<M> {
    let config = test_config(|config| config.witnesses = vec![WITNESS.into()]);
    hosts.initial(id, 3).config(config)
}

fn start_full(hosts: &Hosts, id: u64) -> Replica<Journal> {
    hosts.start(builder(hosts, id))
}

fn start_witness(hosts: &Hosts) -> Replica<Witness> {
    await_start(hosts.start_witness(builder(hosts, WITNESS))).expect("witness should start")
}

/// Starts two full replicas and a witness, and returns the leader first.
fn start_cluster(hosts: &Hosts) -> ([Replica<Journal>; 2], Replica<Witness>) {
    let mut full = [1, 2].map(|id| start_full(hosts, id));
    let witness = start_witness(hosts);
    full.iter().for_each(await_joined);
    let leader = find_leader(&full);
    full.swap(0, leader);
    await_following(&witness, full[0].id().0);
    (full, witness)
}

fn propose(replica: &Replica<Journal>, count: usize) {
    for number in 0..count {
        wait(replica.propose(format!("command {number}").into())).expect("a majority should be up");
    }
}

fn await_following(witness: &Replica<Witness>, leader: u64) {
    until("the witness follows the leader", || witness.status().leader == Some(ReplicaId(leader)));
}

fn await_discard(dir: &Path, index: u64) {
    until("the witness discards the entry", || *stored_indices(dir).start() > index);
}

#[test]
fn cluster_with_witness_survives_loss_of_full_replica() {
    let hosts = Hosts::new();
    let first = start_full(&hosts, 1);
    let second = start_full(&hosts, 2);
    let witness_dir = hosts.data(WITNESS);
    let witness = start_witness(&hosts);
    assert!(witness.status().is_witness() && !first.status().is_witness());
    propose(&first, 50);
    await_joined(&second);
    let settled = first.status().committed;
    await_discard(&witness_dir, settled);

    stop([first]);
    await_leadership(&second);
    await_following(&witness, 2);
    let start = second.status().last_index;
    propose(&second, 50);
    // The witness keeps all entries that only one full replica has, even across a restart.
    let has_entries = || {
        let stored = stored_indices(&witness_dir);
        (start + 1..=start + 50).all(|index| stored.contains(&index))
    };
    assert!(has_entries());
    wait(witness.stop()).expect("witness should stop cleanly");
    let witness = start_witness(&hosts);
    await_following(&witness, 2);
    assert!(has_entries());

    let first = start_full(&hosts, 1);
    await_discard(&witness_dir, start + 50);
    assert_eq!(read_commands(&first).len(), 100);
    assert_eq!(read_commands(&first), read_commands(&second));
}

/// Some committed entries are stored only on the witness and the failed leader. The surviving full
/// replica must receive them from the witness.
#[test]
fn witness_supplies_entries_that_only_it_has() {
    let hosts = Hosts::new();
    let ([leader, other], _witness) = start_cluster(&hosts);
    propose(&leader, 1);
    hosts.hub().isolate(other.id().0);
    propose(&leader, 5);
    stop([leader]);
    hosts.hub().heal();
    await_leadership(&other);
    let commands = read_commands(&other);
    assert_eq!(commands.len(), 6, "{commands:?}");
}

fn joiner<M: RawStateMachine>(id: u64) -> Builder<M> {
    let joiner = test_builder(id).idle(id).timing(timing());
    joiner.disk(MemoryDisk::new())
}

#[test]
fn witness_joins_and_leaves() {
    let cluster = Journals::new(2);
    let witness = joiner(WITNESS).start_witness().expect("witness should start");
    let addition = MemberChange::new().add_witness(WITNESS, WITNESS.to_string());
    let joined = wait(cluster.at(1).change_members(addition)).expect("witness should be added");
    let member = joined.member(WITNESS).unwrap();
    assert_eq!((member.role, member.is_witness), (Role::Voter, true));
    let leader = cluster.leader();
    cluster.hub.isolate(3 - leader);
    wait(cluster.at(leader).propose("x".into())).expect("witness should complete the quorum");
    cluster.hub.heal();
    let removal = MemberChange::new().remove(WITNESS);
    reduce_voters(cluster.at(leader), removal);
    until_some("the witness stops", || witness.status().stopped);
}

#[test]
fn witness_cannot_become_leader_or_only_voter() {
    let hosts = Hosts::new();
    let ([leader, _other], witness) = start_cluster(&hosts);
    propose(&leader, 1);

    let to = |id: u64| wait(leader.transfer_leadership(Some(ReplicaId(id))));
    assert!(matches!(to(WITNESS), Err(TransferError::Invalid(text)) if text.contains("a witness")));
    assert!(
        matches!(to(9), Err(TransferError::Invalid(text)) if text.contains("9 is not a member"))
    );
    let new_change = MemberChange::new;
    for (change, kind, text) in [
        (
            new_change().set_priority(WITNESS, 1),
            ChangeErrorKind::Other,
            "replica 3 is a witness and cannot become leader",
        ),
        (
            new_change().remove(1).demote(2),
            ChangeErrorKind::NoVoters,
            "keep a voter that is not a witness",
        ),
    ] {
        let rejected = wait(witness.change_members(change)).expect_err("change should be rejected");
        assert!(rejected.to_string().contains(text), "{rejected}");
        assert!(
            matches!(&rejected, MembersError::Rejected(why) if why.kind() == kind),
            "{rejected}"
        );
    }
}

#[test]
fn inconsistent_witness_settings_are_rejected() {
    let _time = VirtualTime::start();
    let three = |id| test_builder::<Journal>(id).members((1..=3).map(|id| (id, id.to_string())));
    let in_memory = |builder: Builder<Journal>| builder.disk(MemoryDisk::new());
    let start = |builder| {
        in_memory(builder)
            .start(Journal::default)
            .and_then(await_start)
            .expect_err("start should fail")
    };
    for (error, text) in
        [
            (
                start(three(3).config(test_config(|config| config.witnesses = vec![3.into()]))),
                "start it with `start_witness`",
            ),
            (
                start(three(1).config(test_config(|config| config.witnesses = vec![9.into()]))),
                "replica 9 is not among the members",
            ),
            (
                start(three(1).config(test_config(|config| {
                    config.witnesses = [1, 2, 3].map(Into::into).into()
                }))),
                "all members are witnesses",
            ),
            (
                test_builder(1)
                    .members([(1, "127.0.0.1:7001"), (2, "127.0.0.1:7002")])
                    .start_witness()
                    .and_then(await_start)
                    .expect_err("start should fail"),
                "replica 1 is not a witness",
            ),
        ]
    {
        assert!(error.to_string().contains(text), "{error}");
    }
}

/// The stored membership, rather than the settings, determines whether a member is a witness.
#[test]
fn member_cannot_switch_between_witness_and_full_replica() {
    let hosts = Hosts::new();
    let replicas = [1, 2].map(|id| start_full(&hosts, id));
    let witness = start_witness(&hosts);
    replicas.iter().for_each(await_joined);
    stop(replicas);
    wait(witness.stop()).expect("witness should stop cleanly");
    let error = hosts
        .idle(3)
        .start(Journal::default)
        .and_then(await_start)
        .map(drop)
        .expect_err("a witness should not start as a full replica");
    assert!(
        matches!(error, StartError::RoleMismatch { id: ReplicaId(3), is_witness: true, .. }),
        "{error}"
    );
    let error = hosts.idle(1).start_witness().and_then(await_start).map(drop);
    let error = error.expect_err("a full replica should not start as a witness");
    assert!(
        matches!(error, StartError::RoleMismatch { id: ReplicaId(1), is_witness: false, .. }),
        "{error}"
    );
    let error = recover_cluster(hosts.data(3), &Recovery::accept_data_loss());
    let error = error.expect_err("a witness should not be recoverable");
    assert!(matches!(error.offline_cause(), Cause::Witness { .. }), "{error}");
}

#[test]
fn replica_added_with_wrong_kind_is_rejected() {
    let cluster = Journals::new(2);
    let full = joiner(3).start(Journal::default);
    let full = full.expect("replica should start");
    let witness = joiner(4).start_witness().expect("witness should start");
    let changes = MemberChange::new().add_witness(3, "3").add(4, "4").no_wait_for_promotion();
    wait(cluster.at(1).change_members(changes)).expect("replicas should be added");
    await_rejection(&full, &JoinRejection::Witness);
    await_rejection(&witness, &JoinRejection::Witness);
}

/// The witness reuses the id of a full replica that was removed. The witness was stopped before it
/// had caught up, so its log does not include the removal and still lists the id as a full replica.
#[test]
fn witness_starts_with_membership_of_former_replica() {
    let hosts = Hosts::new();
    let identity = Identity { cluster: 7, replica: ReplicaId(WITNESS), directory_id: 2 };
    let first = Member { directory_id: Some(1), ..Member::voter(1, "1") };
    let former =
        Member { directory_id: Some(identity.directory_id ^ 1), ..Member::voter(WITNESS, "") };
    let base = SnapshotMeta {
        position: LogId::new(5, 1),
        membership: Membership {
            cluster: identity.cluster,
            ..Membership::initial([first, former])
        },
        ..SnapshotMeta::default()
    };
    let write = Write {
        id: 1,
        hard_state: HardState { current_term: 1, ..HardState::default() },
        base: Some(Box::new(base)),
        entries: [].into(),
    };
    let opened = Wal::open(Arc::new(RealDisk), &hosts.data(WITNESS), Options::default(), &identity);
    let (mut log, _) = opened.expect("log should open");
    log.append(&[&write]).expect("append should succeed");
    drop(log);
    hosts.idle(WITNESS).start_witness().and_then(await_start).expect("witness should restart");
}
