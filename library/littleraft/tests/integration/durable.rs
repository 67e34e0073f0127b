//! Clusters on real disks.

use std::path::Path;
use std::time::Duration;

use littleraft::config::Timing;
use littleraft::error::{ProposeError, StartError, StopReason, UnknownCause};
use littleraft::internal::FatalCause;
use littleraft::status::State;
use littleraft_admin::offline::inspect_cluster;
use tempfile::TempDir;

use crate::common::hosts::Hosts;
use crate::common::{
    Journal, await_joined, await_start, prepared, read_commands, stop, test_builder, test_config,
    until_some, wait,
};

#[test]
fn three_replicas_agree_and_survive_restart() {
    let hosts = Hosts::new();
    let expected: Vec<String> = (0..50).map(|i| format!("command {i}")).collect();
    {
        let cluster: Vec<_> = (1..=3).map(|id| hosts.start(hosts.initial(id, 3))).collect();
        for (i, command) in expected.iter().enumerate() {
            let applied = wait(cluster[i % 3].propose(command.clone().into()));
            assert_eq!(applied, Ok(i + 1));
        }
        for replica in &cluster {
            assert_eq!(read_commands(replica), expected);
        }
        stop(cluster);
    }
    let cluster: Vec<_> = (1..=3).map(|id| hosts.start(hosts.initial(id, 3))).collect();
    for replica in &cluster {
        assert_eq!(read_commands(replica), expected);
    }
}

#[test]
fn restart_restores_snapshot_and_replays_log() {
    let hosts = Hosts::new();
    let start = || {
        hosts
            .initial(1, 1)
            .config(test_config(|config| config.snapshot_entries = Some(20)))
            .start(Journal::default)
            .and_then(await_start)
            .expect("replica should start")
    };
    let replica = start();
    for i in 0..110 {
        assert_eq!(wait(replica.propose(format!("{i}").into())), Ok(i + 1));
    }
    let snapshots = hosts.data(1).join("snapshots");
    until_some("two snapshots", || {
        let files = std::fs::read_dir(&snapshots).ok()?;
        (files.count() == 2).then_some(())
    });
    stop([replica]);
    let replica = start();
    let restored = wait(replica.read(|journal| (journal.commands.len(), journal.restored)));
    assert_eq!(restored, Ok((110, 1)));
}

fn flip_a_byte(path: &Path) {
    let mut bytes = std::fs::read(path).expect("file should be readable");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes).expect("file should be writable");
}

#[test]
fn corrupt_snapshot_is_skipped_unless_none_is_intact() {
    let hosts = Hosts::new();
    let start = || {
        hosts
            .initial(1, 1)
            .config(test_config(|config| config.snapshot_entries = Some(20)))
            .start(Journal::default)
            .and_then(await_start)
    };
    let replica = start().expect("replica should start");
    let mut count = 0;
    // By the third snapshot, the log has been compacted up to one of the earlier snapshots.
    until_some("three snapshots", || {
        count += 1;
        assert_eq!(wait(replica.propose(format!("{count}").into())), Ok(count));
        let first = hosts.snapshots(1).first().cloned()?;
        let index = first.file_name()?.to_str()?.split('-').next()?;
        (u64::from_str_radix(index, 16).ok()? > 30).then_some(())
    });
    stop([replica]);
    let expected: Vec<String> = (1..=count).map(|number| number.to_string()).collect();

    let newest = hosts.snapshots(1).pop().expect("a snapshot should exist");
    flip_a_byte(&newest);
    let replica = start().expect("the older snapshot and the log should suffice");
    assert_eq!(read_commands(&replica), expected);
    stop([replica]);

    let all = hosts.snapshots(1);
    all.iter().for_each(|path| flip_a_byte(path));
    let before: Vec<Vec<u8>> =
        all.iter().map(|path| std::fs::read(path).expect("file should be readable")).collect();
    for _ in 0..2 {
        let error = start().expect_err("start should fail without an intact snapshot");
        assert!(matches!(error.fatal_cause(), Some(FatalCause::UnusableState(_))), "{error}");
        let text = error.to_string();
        assert!(text.contains("a snapshot is missing or corrupt"), "{text}");
        let names_file = all.iter().any(|path| text.contains(path.to_str().unwrap()));
        assert!(names_file, "the error does not name the corrupt file: {text}");
        assert!(text.contains("add it as a new member"), "{text}");
    }
    for (path, before) in all.iter().zip(before) {
        let after = std::fs::read(path).expect("corrupt snapshot should be kept");
        assert!(after == before, "{} was changed", path.display());
        flip_a_byte(path);
    }
    let replica = start().expect("replica should start with intact snapshots");
    assert_eq!(read_commands(&replica), expected);
    stop([replica]);

    // The snapshot at the start of the log may already have been deleted, in which case the error
    // lists only the remaining snapshots.
    let mut all = hosts.snapshots(1);
    let newest = all.pop().expect("a snapshot should exist");
    all.iter().for_each(|path| std::fs::remove_file(path).expect("file should be removable"));
    flip_a_byte(&newest);
    let text = start().expect_err("start should fail without an intact snapshot").to_string();
    assert!(text.contains(newest.to_str().unwrap()), "{text}");
}

/// A snapshot from another cluster must be rejected. A replica discards its log if the log
/// conflicts with its snapshot, so accepting the foreign snapshot would replace all of the
/// replica's data.
#[test]
fn foreign_snapshot_is_rejected_without_data_loss() {
    let hosts = Hosts::new();
    // Each host runs replica 1 of another cluster.
    let start = |host| {
        let builder = hosts
            .builder_on(host, 1)
            .members([(1, hosts.address(host))])
            .config(test_config(|config| config.snapshot_entries = Some(20)));
        builder.start(Journal::default).and_then(await_start)
    };

    let replica = start(1).expect("replica should start");
    let acknowledged: Vec<String> = (0..15).map(|number| format!("a {number}")).collect();
    for command in &acknowledged {
        wait(replica.propose(command.clone().into())).expect("proposal should succeed");
    }
    stop([replica]);
    let replica = start(2).expect("replica should start");
    for number in 0..50 {
        wait(replica.propose(format!("b {number}").into())).expect("proposal should succeed");
    }
    // Stopping cancels a snapshot that is still being saved, so wait for one.
    wait(replica.take_snapshot()).expect("snapshot should succeed");
    stop([replica]);

    let foreign = hosts.snapshots(2).pop().expect("a snapshot should exist");
    let name = foreign.file_name().expect("path should have a file name");
    let misplaced = hosts.data(1).join("snapshots").join(name);
    std::fs::copy(&foreign, &misplaced).expect("copy should succeed");
    let rejected = start(1).map(drop).expect_err("start should fail");
    let inspected = inspect_cluster(hosts.data(1)).expect_err("inspection should fail");
    for message in [rejected.to_string(), inspected.to_string()] {
        let file = misplaced.to_str().unwrap();
        assert!(message.contains(&format!("{file} belongs to data directory ")));
        assert!(message.contains("move it out of this directory"), "{message}");
    }
    std::fs::remove_file(&misplaced).expect("file should be removable");
    let replica = start(1).expect("replica should start");
    assert_eq!(read_commands(&replica), acknowledged);
}

#[test]
fn state_machine_panic_stops_replica_and_keeps_acknowledged_writes() {
    let hosts = Hosts::new();
    let builder = || hosts.initial(1, 1);
    let start =
        || builder().start(Journal::default).and_then(await_start).expect("replica should start");
    let replica = start();
    assert_eq!(wait(replica.propose("one".into())), Ok(1));
    assert_eq!(wait(replica.propose("two".into())), Ok(2));
    let result = wait(replica.propose("panic".into()));
    assert_eq!(result, Err(ProposeError::Unknown(UnknownCause::Stopped)));
    let reason = until_some("the replica stops", || replica.status().stopped);
    assert!(matches!(reason, StopReason::Failed(_)), "{reason}");
    let text = "the state machine panicked at entry 4: injected panic; restart with a corrected \
                binary, or restore the cluster to a point before that entry; to print the entry, \
                run `littleraft-admin log --data-dir DIR --from 4 --to 4`";
    assert_eq!(reason.to_string(), text);
    stop([replica]);
    // The command is still in the log, so the state machine panics again after a restart.
    let replica = start();
    let reason = until_some("the replica stops again", || replica.status().stopped);
    assert_eq!(reason.to_string(), text);
    stop([replica]);
    let corrected = Journal { is_corrected: true, ..Journal::default() };
    let replica = builder().start(prepared(corrected)).expect("replica should start");
    assert_eq!(read_commands(&replica), ["one", "two", "panic"]);
}

#[test]
fn invalid_settings_are_rejected_before_creating_directory() {
    let dir = TempDir::new().unwrap();
    let data_dir = dir.path().join("1");
    let with_members = |members: &[(u64, &str)]| {
        let members: Vec<(u64, String)> =
            members.iter().map(|member| (member.0, member.1.into())).collect();
        test_builder(1).members(members).data_dir(&data_dir)
    };
    let two = [(1, "127.0.0.1:7001"), (2, "127.0.0.1:7002")];
    let short_election =
        Timing { heartbeat: Duration::from_millis(50), election: Duration::from_millis(60) };
    for (builder, text) in [
        (with_members(&two[1..]), "replica 1 is not among the members"),
        (with_members(&[two[0], two[0]]), "member id 1 is zero or appears twice"),
        (with_members(&[two[0], (0, "127.0.0.1:7002")]), "member id 0"),
        (
            with_members(&[two[0], (2, "http://two")]),
            "member 2 has an invalid address \"http://two\"",
        ),
        (
            with_members(&[two[0], (2, two[0].1)]),
            "member 2 has an invalid address \"127.0.0.1:7001\"",
        ),
        (
            with_members(&[two[0], (2, "0.0.0.0:7002")]),
            "member 2 has an invalid address \"0.0.0.0:7002\"",
        ),
        (
            with_members(&two)
                .config(test_config(|config| config.witnesses = [1, 2].map(Into::into).into())),
            "all members are witnesses",
        ),
        (
            with_members(&two).config(test_config(|config| config.witnesses = vec![1.into()])),
            "start it with `start_witness`",
        ),
        (
            with_members(&two).config(test_config(|config| config.witnesses = vec![3.into()])),
            "replica 3 is not among the members",
        ),
        (with_members(&two).timing(short_election), "heartbeat 50ms with election timeout 60ms"),
    ] {
        let error =
            builder.start(Journal::default).and_then(await_start).expect_err(text).to_string();
        assert!(error.contains(text), "{error}");
    }
    assert!(!data_dir.exists());
}

#[test]
fn directory_or_port_in_use_is_reported() {
    let hosts = Hosts::tcp();
    let first = hosts.start(hosts.initial(1, 1));
    let again =
        hosts.initial(1, 1).listen("127.0.0.1:0").start(Journal::default).and_then(await_start);
    let error = again.expect_err("directory should be locked").to_string();
    assert!(error.contains("in use by another"), "{error}");
    let again =
        hosts.initial(1, 1).data_dir(hosts.data(2)).start(Journal::default).and_then(await_start);
    let error = again.expect_err("port should be in use");
    assert!(
        matches!(&error, StartError::Io { context, .. } if context.contains("transport")),
        "{error}"
    );
    assert!(error.to_string().contains("in use"), "{error}");
    stop([first]);
    assert_eq!(wait(hosts.start(hosts.initial(1, 1)).propose("free".into())), Ok(1));
}

#[test]
fn cluster_survives_leader_failure() {
    let hosts = Hosts::new();
    let mut cluster: Vec<_> = (1..=3).map(|id| Some(hosts.start(hosts.initial(id, 3)))).collect();
    assert_eq!(
        wait(cluster[0].as_ref().expect("replica should be running").propose("a".into())),
        Ok(1)
    );
    cluster.iter().flatten().for_each(await_joined);
    let leader = until_some("a leader", || {
        cluster.iter().position(|replica| {
            let replica = replica.as_ref().expect("replica should be running");
            replica.status().state == State::Leader
        })
    });
    stop(cluster[leader].take());
    let other = cluster.iter().flatten().next().expect("replica should be running");
    // A proposal that is forwarded to a failed leader has an unknown outcome, so wait for the next
    // leader.
    until_some("another leader", || {
        let new = other.status().leader?;
        (new.0 != leader as u64 + 1).then_some(())
    });
    assert_eq!(wait(other.propose("b".into())), Ok(2));
    cluster[leader] = Some(hosts.start(hosts.initial(leader as u64 + 1, 3)));
    let restarted = cluster[leader].as_ref().expect("replica should be running");
    assert_eq!(read_commands(restarted), ["a", "b"]);
}
