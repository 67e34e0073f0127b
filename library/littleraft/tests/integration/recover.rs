//! Quorum-loss recovery from a surviving replica, on real disks.

use std::path::Path;
use std::{fs, io};

use littleraft::disk::RealDisk;
use littleraft::membership::{MemberChange, ReplicaId};
use littleraft::raw::{Bytes, DurableStateMachine, Encoding, LogId, RawStateMachine};
use littleraft::{Builder, Replica};
use littleraft_admin::offline::internal::Cause;
use littleraft_admin::offline::{Recovery, inspect_cluster, recover_cluster};
use littleraft_core::{Codec, SnapshotMeta, Write};
use littleraft_test_support::copy_dir;

use crate::common::durable::{Counter, Disk};
use crate::common::hosts::{Hosts, await_leadership, await_stop, find_leader, remove};
use crate::common::log::offline_log;
use crate::common::store::{Mode, total};
use crate::common::{
    Journal, await_joined, prepared, read_commands, stop, test_config, timing, until, until_some,
    voters, wait,
};

/// Starts a replica that takes frequent snapshots.
fn start_with<M: RawStateMachine>(hosts: &Hosts, builder: Builder<M>, machine: M) -> Replica<M> {
    let builder = builder.config(test_config(|config| {
        config.snapshot_entries = Some(20);
        config.retained_entries = Some(20);
    }));
    hosts.track(builder.start_any(prepared(machine)).unwrap())
}

/// Starts one of three initial members.
fn start(hosts: &Hosts, id: u64) -> Replica<Journal> {
    start_with(hosts, hosts.initial(id, 3), Journal::default())
}

fn counter_at(position: LogId) -> Counter {
    let mut counter = Counter::open(&Disk::default());
    counter.commit(position, &Default::default()).expect("commit should succeed");
    counter
}

fn accept() -> Recovery {
    Recovery::accept_data_loss()
}

#[test]
fn recovered_member_acknowledges_nothing_while_the_old_cluster_works() {
    let hosts = Hosts::new();
    let [first, _second, third] = [1, 2, 3].map(|id| start(&hosts, id));
    wait(third.propose("old".into())).unwrap();
    stop([third]);
    wait(first.propose("old".into())).unwrap();
    recover_cluster(hosts.data(3), &accept()).unwrap();

    // Without the old members in its settings, only their pings can reveal them.
    let recovered =
        start_with(&hosts, hosts.builder(3).members([(3, hosts.address(3))]), Journal::default());
    assert!(wait(recovered.propose("new".into())).is_err());
    assert!(await_stop(&recovered).to_string().contains("is still working"));
}

#[test]
fn recovered_member_first_pings_an_old_cluster_that_has_removed_it() {
    let hosts = Hosts::new();
    let [first, _second, third] = [1, 2, 3].map(|id| start(&hosts, id));
    wait(third.propose("old".into())).unwrap();
    stop([third]);
    remove(&first, 3);
    recover_cluster(hosts.data(3), &accept()).unwrap();
    let term = offline_log(RealDisk, hosts.data(3)).restored().hard_state.current_term;

    let recovered = start(&hosts, 3);
    assert!(await_stop(&recovered).to_string().contains("is still working"));
    assert_eq!(recovered.status().term, term, "it should not have been elected");
}

/// Two of three replicas are lost, and the third is recovered as a single-member cluster. One lost
/// replica later restarts without affecting the recovered cluster, and a new replica joins it.
#[test]
fn survivor_continues_alone_and_rejects_old_members() {
    let hosts = Hosts::new();
    let cluster: Vec<_> = (1..=3).map(|id| start(&hosts, id)).collect();
    cluster.iter().for_each(await_joined);
    let mut acknowledged = Vec::new();
    for number in 0..70 {
        acknowledged.push(format!("command {number}"));
        let command = acknowledged[number].clone();
        wait(cluster[0].propose(command.into())).expect("proposal should succeed");
    }
    let old_cluster = cluster[0].status().cluster_id.unwrap();
    until("the survivor has all commands", || read_commands(&cluster[0]).len() == 70);
    stop(cluster);

    // Inspecting the survivor changes nothing, so it can be repeated.
    let survivor = inspect_cluster(hosts.data(1)).expect("inspection should succeed");
    assert_eq!(inspect_cluster(hosts.data(1)).unwrap(), survivor);
    assert_eq!(survivor.replica, ReplicaId(1));
    assert_eq!(survivor.cluster, old_cluster);
    assert_eq!(survivor.membership.voters().count(), 3);
    assert!(survivor.snapshot.is_some(), "the commands should have triggered a snapshot");
    assert!(survivor.last.index > 70 && survivor.committed <= survivor.last.index);

    let recovery = accept().first_command("a new age");
    let recovered = recover_cluster(hosts.data(1), &recovery).expect("recovery should succeed");
    acknowledged.push("a new age".into());
    assert_eq!(recovered.survivor, survivor);
    assert_eq!(recovered.survivor.replica, ReplicaId(1));
    assert_ne!(recovered.cluster, old_cluster);
    // Recovery is idempotent.
    let repeated =
        recover_cluster(hosts.data(1), &recovery).expect("repeated recovery should succeed");
    assert_eq!(repeated.cluster, recovered.cluster);

    // The survivor starts with its usual settings, and becomes the leader of a single-member
    // cluster.
    let first = start(&hosts, 1);
    await_leadership(&first);
    assert_eq!(first.status().cluster_id, Some(recovered.cluster));
    assert_eq!(read_commands(&first), acknowledged);
    assert_eq!(voters(&first), [1]);
    assert!(first.status().term > survivor.term);
    wait(first.propose("alone".into())).expect("proposal should succeed");
    acknowledged.push("alone".into());

    // An old member restarts. With both, the old cluster would work, and stop the recovered one.
    let term = first.status().term;
    let second = start(&hosts, 2);
    let reason = until_some("a rejection", || second.status().rejected).to_string();
    let expected =
        format!("it belongs to cluster {:x}, this replica to {old_cluster:x}", recovered.cluster);
    assert!(reason.contains(&expected), "{reason}");
    let last = second.status().last_index;
    wait(first.propose("still alone".into())).expect("proposal should succeed");
    acknowledged.push("still alone".into());
    assert_eq!(read_commands(&first), acknowledged);
    assert_eq!((second.status().leader, second.status().last_index), (None, last));
    assert_eq!((first.status().term, voters(&first)), (term, vec![1]));
    assert_eq!(first.status().stopped, None);
    stop([second]);

    // A new member can join as usual, and so can an old member whose data directory was wiped.
    let mut joined = Vec::new();
    for id in [4, 2] {
        if id == 2 {
            hosts.delete_data(2);
        }
        joined.push(hosts.start(hosts.idle(id)));
        let change = MemberChange::new().add(id, hosts.address(id));
        wait(first.change_members(change)).expect("replica should be added");
    }
    wait(joined[0].propose("together".into())).expect("proposal should succeed");
    acknowledged.push("together".into());
    for replica in &joined {
        assert_eq!(read_commands(replica), acknowledged);
    }
    joined.push(first);
    stop(joined);

    // The members keep their state after a restart with the same settings.
    let first = start(&hosts, 1);
    let fourth = hosts.start(hosts.idle(4));
    assert_eq!(read_commands(&fourth), acknowledged);
    assert_eq!(voters(&first), [1, 2, 4]);
}

/// An entry that is uncommitted on the surviving replica may have been committed by the lost
/// replicas, so recovery treats the entry as committed. Inspecting the replica before the recovery
/// reports such entries.
#[test]
fn recovery_commits_uncommitted_entries() {
    let hosts = Hosts::new();
    let mut cluster: Vec<_> = (1..=3).map(|id| start(&hosts, id)).collect();
    cluster.iter().for_each(await_joined);
    // The leader must not step down between losing its followers and appending the last entry.
    let mut long_election = timing();
    long_election.election = std::time::Duration::from_secs(5);
    wait(cluster[0].set_timing(long_election)).expect("timing should be accepted");
    wait(cluster[0].propose("sure".into())).expect("proposal should succeed");
    let leader = find_leader(&cluster);
    let leader = cluster.swap_remove(leader);
    stop(cluster);
    let before = leader.status().last_index;
    let pending = leader.propose("perhaps".into());
    until("the entry is durable", || leader.status().durable > before);
    let id = leader.id().0;
    stop([leader]);
    drop(pending);

    let survivor = inspect_cluster(hosts.data(id)).expect("inspection should succeed");
    assert!(survivor.last.index > survivor.committed, "{survivor:?}");
    recover_cluster(hosts.data(id), &accept()).expect("recovery should succeed");
    let sole_member = start(&hosts, id);
    assert_eq!(read_commands(&sole_member), ["sure", "perhaps"]);
}

/// Copies the newest snapshot of replica `from` to replica `to`, as if `to` had stopped immediately
/// after receiving it. Returns the position of the snapshot.
fn receive(hosts: &Hosts, from: u64, to: u64) -> LogId {
    let [sender, receiver] = [from, to].map(|id| offline_log(RealDisk, hosts.data(id)).snapshots());
    let newest = sender.newest(LogId::default()).expect("read should succeed");
    let mut reader = newest.snapshot.expect("a snapshot should exist");
    let mut bytes = Vec::new();
    io::copy(&mut reader, &mut bytes).expect("read should succeed");
    let mut writer = receiver.begin(reader.base()).expect("write should succeed");
    writer.write(&bytes).expect("write should succeed");
    writer.finish().expect("write should succeed").position
}

/// A replica can crash after it has durably stored a received snapshot, but before it has reset its
/// log to that snapshot.
#[test]
fn recovery_uses_received_snapshot_ahead_of_log() {
    let hosts = Hosts::new();
    let mut cluster: Vec<_> = (1..=3).map(|id| start(&hosts, id)).collect();
    cluster.iter().for_each(await_joined);
    wait(cluster[0].propose("early".into())).expect("proposal should succeed");
    until("the third replica has the command", || read_commands(&cluster[2]).len() == 1);
    stop(cluster.pop());
    for number in 0..70 {
        wait(cluster[0].propose(format!("late {number}").into())).expect("proposal should succeed");
    }
    stop(cluster);
    let log = inspect_cluster(hosts.data(3)).expect("inspection should succeed").last;
    let newer = receive(&hosts, 1, 3);
    assert!(log.index < newer.index);
    let name = format!("snapshots/{:016x}-{:016x}.snapshot", newer.index, newer.term);
    let received = hosts.data(3).join(name);

    // A corrupt snapshot must cause an error instead of being ignored, because the snapshot shows
    // that the replica had received newer data than its log contains.
    let intact = fs::read(&received).expect("file should be readable");
    fs::write(&received, &intact[..intact.len() - 1]).expect("write should succeed");
    let error = inspect_cluster(hosts.data(3)).expect_err("inspection should fail");
    assert!(matches!(error.offline_cause(), Cause::Corrupt(_)), "{error}");
    fs::write(&received, intact).expect("write should succeed");

    let recovered = recover_cluster(hosts.data(3), &accept()).expect("recovery should succeed");
    assert_eq!(recovered.survivor.last, newer);
    assert_eq!(recovered.survivor.committed, newer.index);
    let third = start(&hosts, 3);
    await_leadership(&third);
    assert_eq!(voters(&third), [3]);
    let commands = read_commands(&third);
    assert_eq!(commands[..2], ["early", "late 0"]);
    assert!(commands.len() as u64 <= newer.index);
    wait(third.propose("on".into())).expect("proposal should succeed");
    stop([third]);
    let third = start(&hosts, 3);
    assert_eq!(read_commands(&third), [&commands[..], &["on".to_owned()]].concat());
}

#[test]
fn durable_state_machine_resumes_with_new_membership() {
    let hosts = Hosts::new();
    let disks: [Disk; 3] = Default::default();
    let start = |id: u64| {
        let machine = Counter::open(&disks[id as usize - 1]);
        start_with(&hosts, hosts.initial(id, 3), machine)
    };
    let cluster: Vec<_> = (1..=3).map(start).collect();
    cluster.iter().for_each(await_joined);
    for total in 1..=70 {
        assert_eq!(wait(cluster[2].propose("+1".into())), Ok(total));
    }
    stop(cluster);
    let record = disks[2].load();
    assert!(record.count > 0 && record.position.index > 0);

    // If the log cannot continue from the state machine's position, recovery fails without changing
    // anything.
    let survivor = inspect_cluster(hosts.data(3)).expect("inspection should succeed");
    let beyond = LogId::new(survivor.last.index + 5, survivor.last.term);
    let error = recover_cluster(hosts.data(3), &accept().machine(&counter_at(beyond)));
    let error = error.expect_err("recovery should fail").to_string();
    let message = format!("the state machine is at {beyond}, which does not match");
    assert!(error.contains(&message), "{error}");
    assert_eq!(inspect_cluster(hosts.data(3)).unwrap(), survivor);

    let recovery = accept().machine(&Counter::open(&disks[2])).first_command("+1");
    for _ in 0..2 {
        recover_cluster(hosts.data(3), &recovery).expect("recovery should be idempotent");
    }
    let third = start(3);
    await_leadership(&third);
    assert_eq!(wait(third.propose("+1".into())), Ok(72), "no command should be applied twice");
    stop([third]);
    let record = disks[2].load();
    assert_eq!(record.count, 72);
    let base = SnapshotMeta::decode(&mut Bytes::clone(&record.library.0))
        .expect("library state should start with snapshot metadata");
    let ids: Vec<ReplicaId> = base.membership.voters().collect();
    assert_eq!(ids, [ReplicaId(3)]);
}

#[test]
fn survivor_of_a_cluster_that_needs_a_newer_release_is_rejected() {
    let hosts = Hosts::new();
    let replica = start_with(&hosts, hosts.initial(1, 1), Journal::default());
    wait(replica.propose("x".into())).expect("proposal should succeed");
    stop([replica]);
    let log = offline_log(RealDisk, hosts.data(1));
    let restored = log.restored().clone();
    let mut base = restored.base;
    base.position = LogId::new(restored.last + 1, restored.hard_state.current_term);
    base.membership.min_release = Some((99, 0));
    let write = Write {
        id: 0,
        hard_state: restored.hard_state,
        base: Some(base.into()),
        entries: [].into(),
    };
    log.open().unwrap().append(&[&write]).unwrap();
    let error = rejection(&hosts.data(1));
    assert!(error.contains("the cluster needs Little Raft 99.0 or later"), "{error}");
}

fn rejection(at: &Path) -> String {
    let inspected = inspect_cluster(at).map(drop);
    let error = recover_cluster(at, &accept()).expect_err("recovery should fail");
    let message = error.to_string();
    match &inspected {
        // This error applies only to the recovery, not to the inspection.
        Ok(()) => assert!(matches!(error.offline_cause(), Cause::Alone { .. })),
        Err(error) => assert_eq!(error.to_string(), message),
    }
    message
}

#[test]
fn unrecoverable_directory_is_rejected_with_reason() {
    let hosts = Hosts::new();
    let about = |host, text| format!("{} {text}", hosts.data(host).display());
    let missing = rejection(&hosts.data(9));
    assert!(missing.contains(&about(9, "contains no replica")), "{missing}");
    assert!(!hosts.data(9).exists(), "inspection should not create the directory");

    let sole_member = hosts.start(hosts.initial(1, 1));
    wait(sole_member.propose("x".into())).expect("proposal should succeed");
    let running = rejection(&hosts.data(1));
    assert!(running.contains(&about(1, "is in use by another")), "{running}");
    stop([sole_member]);
    let message = rejection(&hosts.data(1));
    assert!(message.contains("is already the only voter"), "{message}");

    stop([hosts.start(hosts.idle(2))]);
    let message = rejection(&hosts.data(2));
    assert!(message.contains(&about(2, "contains no replica")), "{message}");

    stop([hosts.start(hosts.builder(3).members([(3, hosts.address(3))]))]);
    let manifest = hosts.data(3).join("manifest");
    fs::write(&manifest, "corrupt").expect("write should succeed");
    let message = rejection(&hosts.data(3));
    assert!(message.contains(" is corrupt at byte "), "{message}");
}

#[test]
fn old_snapshot_does_not_excuse_a_state_machine_ahead_of_the_log() {
    let hosts = Hosts::new();
    let cluster: Vec<_> = (1..=3).map(|id| start(&hosts, id)).collect();
    cluster.iter().for_each(await_joined);
    assert_eq!(wait(cluster[2].propose("first".into())), Ok(1));
    wait(cluster[2].take_snapshot()).expect("snapshot should succeed");
    stop(cluster);
    let last = inspect_cluster(hosts.data(3)).unwrap().last;
    let ahead = accept().machine(&counter_at(LogId::new(last.index + 1, last.term)));
    let error = recover_cluster(hosts.data(3), &ahead).expect_err("recovery should fail");
    assert!(matches!(error.offline_cause(), Cause::StateMachineMismatch { .. }), "{error}");
}

/// The store crashed after it had stored two commands by itself, and before their `commit`.
#[test]
fn recovery_does_not_repeat_commands_that_the_store_has_stored() {
    let hosts = Hosts::new();
    let replicas = hosts.start_three_stores(|builder| builder);
    let committed = wait(replicas[0].read(|store| store.current.clone())).unwrap();
    for sum in 101..=102 {
        assert_eq!(wait(replicas[0].propose(1)), Ok(sum));
    }
    stop(replicas);
    let mut store = hosts.open_store(1, Mode::PerCommand);
    store.current.position = committed.position;
    store.current.library = committed.library;
    store.write().unwrap();

    let first_command = Encoding::MESSAGE_PACK.encode(&500_u64).unwrap();
    let recovery = accept().machine(&store).first_command(first_command);
    recover_cluster(hosts.data(1), &recovery).unwrap();
    hosts.wipe(2);
    let replicas =
        [hosts.initial(1, 3), hosts.joining(2, 1)].map(|builder| hosts.start_store(builder));
    assert_eq!(replicas.each_ref().map(total), [602; 2]);
}

/// The store would skip the entries that the recovery appends, because it has stored their indices.
#[test]
fn recovery_rejects_a_store_that_is_ahead_of_the_log() {
    let hosts = Hosts::new();
    stop(hosts.start_three_stores(|builder| builder));
    copy_dir(&hosts.volume(1), &hosts.volume(4));
    let replicas = [1, 2, 3].map(|id| hosts.start_store(hosts.initial(id, 3)));
    for sum in 101..=102 {
        assert_eq!(wait(replicas[0].propose(1)), Ok(sum));
    }
    stop(replicas);

    // The copy has the old log and the old commit, but has stored the new commands.
    let newest = hosts.open_store(1, Mode::PerCommand).current;
    let mut store = hosts.open_store(4, Mode::PerCommand);
    store.current.total = newest.total;
    store.current.applied = newest.applied;
    store.write().unwrap();
    let survivor = inspect_cluster(hosts.data(4)).unwrap();
    let error = recover_cluster(hosts.data(4), &accept().machine(&store)).unwrap_err();
    assert!(matches!(error.offline_cause(), Cause::StateMachineAhead { .. }), "{error}");
    assert_eq!(inspect_cluster(hosts.data(4)).unwrap(), survivor);

    // An empty log does not help, even after a start has created it.
    hosts.delete_log(1);
    stop([hosts.start_store(hosts.initial(1, 3))]);
    let recovery = accept().machine(&hosts.open_store(1, Mode::PerCommand));
    let error = recover_cluster(hosts.data(1), &recovery).unwrap_err();
    assert!(matches!(error.offline_cause(), Cause::NoReplica { .. }), "{error}");
    assert!(error.to_string().contains("import"), "{error}");
}
