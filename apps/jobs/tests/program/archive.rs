//! Tests point-in-time recovery of the queue, including the parts that all apps share.

use std::io::{BufRead, BufReader, Write, read_to_string};
use std::sync::mpsc;
use std::{fs, thread};

use apps_testing::{Cluster, Process, ensure};
use littleraft_test_support::{eventually, free_address};

use crate::JOBS;

fn send_request(jobs: &Process, request: &str) -> String {
    eventually(|| {
        let response = jobs.exchange(&format!("{request}\r\nquit\r\n"));
        if response.contains("INTERNAL_ERROR") {
            Err(response)
        } else {
            Ok(response)
        }
    })
}

#[test]
fn restore_requires_a_choice_after_a_restart_with_an_empty_disk() {
    let cluster = Cluster::new(JOBS, 1);
    let jobs = cluster.start(&[]);
    send_request(&jobs[0], "put 0 0 60 3\r\nold");
    cluster.restore_point();
    drop(jobs);
    fs::remove_dir_all(cluster.path("1")).unwrap();
    cluster.bootstrap_without_archive();
    let _empty = cluster.serve(&[]);

    let restore = ["restore", "archive", "--dry-run"];
    let error = eventually(|| match cluster.run(&restore) {
        Ok(output) => Err(output),
        Err(error) => Ok(error),
    });
    assert_eq!(error.matches("\ntimeline ").count(), 2, "{error}");
    let old = &error.split("\ntimeline ").nth(1).unwrap()[..16];
    let chosen = cluster.run(&[&restore[..], &["--from-timeline", old]].concat());
    assert!(chosen.unwrap().contains(old));
}

#[test]
fn restored_cluster_admits_only_replicas_with_its_token() {
    let cluster = Cluster::new(JOBS, 1);
    let token = ["--cluster-token=production"];
    let jobs = cluster.start(&token);
    send_request(&jobs[0], "put 0 0 60 3\r\nold");
    cluster.restore_point();
    drop(jobs);
    cluster.wipe(1);
    cluster.restore_one(1, &token).unwrap();

    let _first = cluster.serve_one(1, &token);
    let staging = cluster.join(2, free_address(), &["--cluster-token=staging"]);
    staging.await_log("different token");
    let third = cluster.join(3, free_address(), &token);
    assert_eq!(send_request(&third, "peek 1"), "FOUND 1 3\r\nold\r\n");
}

#[test]
fn restore_recovers_a_deleted_job_on_three_replicas() {
    let cluster = Cluster::new(JOBS, 3);
    let jobs = cluster.start(&[]);
    assert_eq!(
        send_request(&jobs[0], "put 0 0 60 3\r\nold"),
        "INSERTED 1\r\n"
    );
    let before = cluster.restore_point();
    assert_eq!(send_request(&jobs[1], "delete 1"), "DELETED\r\n");
    cluster.restore_point();
    drop(jobs);

    cluster.restore(&before);
    let jobs = cluster.start(&[]);
    for replica in &jobs {
        assert_eq!(send_request(replica, "peek 1"), "FOUND 1 3\r\nold\r\n");
    }
    assert_eq!(
        send_request(&jobs[2], "put 0 0 60 3\r\nnew"),
        "INSERTED 2\r\n"
    );
    assert!(send_request(&jobs[0], "stats").contains("archive-is-writer: "));
    let later = cluster.restore_point();
    drop(jobs);

    cluster.restore(&later);
    assert_eq!(
        send_request(&cluster.serve(&[])[0], "peek 2"),
        "FOUND 2 3\r\nnew\r\n"
    );
}

#[test]
fn sigterm_archives_the_last_writes() {
    // Retry, because on a slow disk the archiver may exceed its shutdown timeout.
    eventually(|| {
        let mut cluster = Cluster::new(JOBS, 1);
        // Archive the first snapshot beforehand, because a stopping archiver has only two seconds
        // to complete one.
        drop(cluster.start(&[]));
        cluster.max_lag = "1h";
        let mut jobs = cluster.serve(&[]).remove(0);
        // Wait until the archiver has resumed the timeline. Its second round is not due before
        // SIGTERM.
        eventually(|| {
            let stats = send_request(&jobs, "stats");
            let is_starting = stats.contains("archive-last-snapshot-timestamp-seconds: 0\n");
            ensure(!is_starting, stats)
        });
        send_request(&jobs, "put 0 0 60 4\r\nlast");
        jobs.terminate();
        fs::remove_dir_all(cluster.path("1")).expect("data directory should exist");
        cluster.restore_one(1, &[])?;
        let found = send_request(&cluster.serve(&[])[0], "peek 1");
        ensure(found.contains("last"), found)
    });
}

#[test]
fn every_write_acknowledged_during_shutdown_is_archived() {
    let cluster = Cluster::new(JOBS, 1);
    let mut jobs = cluster.start(&[]).remove(0);
    let stream = jobs.connect();
    let (acknowledge, acknowledged) = mpsc::channel();
    let client = thread::spawn(move || {
        let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
        while (&stream).write_all(b"put 0 0 60 1\r\nx\r\n").is_ok() {
            let Some(line) = lines.next() else { return };
            if let Some(id) = line.strip_prefix("INSERTED ") {
                acknowledge.send(id.to_owned()).unwrap();
            }
        }
    });
    let first = acknowledged
        .recv()
        .expect("first write should be acknowledged");
    jobs.terminate();
    client.join().unwrap();
    let last = acknowledged.iter().last().unwrap_or(first);

    fs::remove_dir_all(cluster.path("1")).unwrap();
    cluster.restore_one(1, &["--read-only"]).unwrap();
    let found = send_request(&cluster.serve(&[])[0], &format!("peek {last}"));
    assert!(found.starts_with("FOUND"), "job {last}: {found}");
}

#[test]
fn former_leader_archives_the_writes_of_its_drain() {
    eventually(write_during_the_drain_of_a_leader);
}

/// Returns an error if a timeout of the shutdown expires, which a busy host can cause.
fn write_during_the_drain_of_a_leader() -> Result<(), String> {
    let mut cluster = Cluster::new(JOBS, 3);
    let mut leader = cluster.serve_one(1, &[]);
    // The successor does not archive the write in time.
    cluster.max_lag = "1h";
    let followers = [2, 3].map(|id| cluster.serve_one(id, &[]));
    cluster.disable_elections(&[]);
    eventually(|| cluster.run(&["move-leader", "1"]));
    cluster.await_snapshot();
    let mut producer = leader.connect();
    // Once the tube exists, the replica has also begun to read the `put` in the same packet.
    producer
        .write_all(b"use marker\r\nput 0 0 60 4\r\nla")
        .unwrap();
    eventually(|| {
        let tubes = send_request(&leader, "list-tubes");
        ensure(tubes.contains("marker"), tubes)
    });

    let mut stats = String::new();
    let mut response = Ok(String::new());
    leader.terminate_during(|_| {
        stats = send_request(&followers[0], "stats");
        response = (producer.write_all(b"st\r\n")).and_then(|()| read_to_string(producer));
    });
    let log = leader.log();
    let timeouts = ["timed out", "aborting", "before the last writes"];
    ensure(!timeouts.iter().any(|text| log.contains(text)), log)?;
    assert!(!stats.contains("\nleader: 1\n"), "{stats}");
    assert!(response.unwrap().contains("INSERTED 1"));

    drop(followers);
    let restored = Cluster::new(JOBS, 1);
    fs::rename(cluster.path("archive"), restored.path("archive")).unwrap();
    restored.restore_one(1, &["--read-only"]).unwrap();
    let found = send_request(&restored.serve(&[])[0], "peek 1");
    assert_eq!(found, "FOUND 1 4\r\nlast\r\n");
    Ok(())
}

#[test]
fn wiped_majority_names_the_running_survivor() {
    let cluster = Cluster::new(JOBS, 3).with_elections();
    // The pings of a restored cluster do not match the settings of the empty replicas.
    let mut jobs = cluster.lose_all_disks(cluster.start(&[]));
    jobs[2].await_log("has started");
    drop(jobs.drain(..2));
    cluster.wipe(1);
    cluster.wipe(2);
    for wiped in &[1, 2].map(|id| cluster.serve_one(id, &[])) {
        wiped.await_log("`recover`");
    }
}

#[test]
fn failed_restore_leaves_no_usable_data_directory() {
    let cluster = Cluster::new(JOBS, 1);
    drop(cluster.start(&[]));
    let restore_error = |flags: &[&str]| {
        cluster
            .restore_one(1, flags)
            .expect_err("restore should fail")
    };
    assert!(restore_error(&[]).contains("is not empty"));
    assert!(restore_error(&["--dry-run"]).contains("is not empty"));

    fs::remove_dir_all(cluster.path("1")).expect("data directory should exist");
    assert!(
        restore_error(&["--at=2001-01-01 00:00"]).contains("before the oldest restorable time")
    );
    assert_eq!(
        fs::read_dir(cluster.path("1")).map_or(0, Iterator::count),
        0
    );

    // A crash during a restore leaves this directory behind.
    fs::create_dir_all(cluster.path("1/restoring/partial")).expect("directory should be created");
    let served = cluster.run_for(1, &["serve", "--listen=127.0.0.1:0"]);
    assert!(served.is_err_and(|error| error.contains("is incomplete")));
    cluster
        .restore_one(1, &[])
        .expect("restore should be repeatable");
}

#[test]
fn wiped_cluster_needs_a_restore_but_a_wiped_replica_rejoins() {
    let cluster = Cluster::new(JOBS, 3).with_elections();
    let mut jobs = cluster.start(&[]);
    for id in 1..=2 {
        assert_eq!(
            send_request(&jobs[0], "put 0 0 60 1\r\nx"),
            format!("INSERTED {id}\r\n")
        );
        jobs = cluster.lose_all_disks(jobs);
        for replica in &jobs {
            assert!(send_request(replica, &format!("peek {id}")).starts_with("FOUND"));
        }
    }
    drop(jobs.remove(0));
    cluster.wipe(1);
    let wiped = cluster.serve_one(1, &[]);
    assert!(send_request(&wiped, "peek 2").starts_with("FOUND"));
}

#[test]
fn verify_fails_if_an_object_is_corrupt() {
    let cluster = Cluster::new(JOBS, 1);
    drop(cluster.start(&[]));
    fs::write(cluster.path("archive/histories/000001"), "garbage").unwrap();
    let error = cluster.run(&["archive", "verify"]).unwrap_err();
    assert!(error.contains("histories/000001 is corrupt"), "{error}");
}
