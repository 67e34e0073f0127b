//! Scenarios that change the data directory of a durable app.

use std::fs;
use std::path::Path;

use littleraft_test_support::{eventually, free_address};

use crate::{Cluster, Process, ensure};

/// Deletes the log of one running replica and the whole data directory of another replica. Both
/// replicas must be repaired without a process restart, and must then serve all data. `write`
/// idempotently adds one item through a replica, and `count` returns the number of items in that
/// replica's local state.
pub fn check_running_replicas_are_repaired(
    binary: &'static str,
    write: impl Fn(&Process, usize) -> Result<(), String>,
    count: impl Fn(&Process) -> Result<usize, String>,
) {
    let cluster = Cluster::new(binary, 3).with_elections();
    let replicas = cluster.start(&[]);
    let write_and_check = |replica, item| {
        eventually(|| write(replica, item));
        for replica in &replicas {
            eventually(|| {
                count(replica).and_then(|items| ensure(items == item, items.to_string()))
            });
        }
    };
    write_and_check(&replicas[0], 1);

    let corruptions: [fn(&Path); 2] = [remove_log, |dir| {
        // Retry, because the replica may be creating a file in the directory.
        eventually(|| fs::remove_dir_all(dir));
    }];
    for (index, corruption) in corruptions.into_iter().enumerate() {
        let id = index + 1;
        let replica = &replicas[index];
        let member_file = cluster.path(&format!("{id}.member"));
        eventually(|| ensure(member_file.exists(), "no member file"));
        corruption(&cluster.path(&id.to_string()));
        eventually(|| ensure(replica.log().contains("is repaired"), replica.log()));
        write_and_check(replica, index + 2);
        assert_eq!(replica.log().matches("has started").count(), 1);
    }
    // The archive still receives new writes.
    cluster.restore_point();
}

/// Starts a replica with a corrupt log and a corrupt `state_file` before its peers. Its
/// `health` endpoint must report the wait, and must succeed once the peers are up.
pub fn check_repair_waits_for_peers(binary: &'static str, state_file: &str, health: &str) {
    let cluster = Cluster::new(binary, 3).with_elections();
    let replicas = cluster.start(&[]);
    for (id, replica) in (1..).zip(&replicas) {
        let has_member_file = || cluster.path(&format!("{id}.member")).exists();
        eventually(|| {
            ensure(
                has_member_file() && replica.request(health, "").0 == 200,
                replica.log(),
            )
        });
    }
    drop(replicas);
    for file in [
        cluster.path("1/manifest"),
        cluster.path("1/state").join(state_file),
    ] {
        fs::write(file, "not what was written").unwrap();
    }

    let first = cluster.serve_one(1, &[]);
    eventually(|| {
        let (status, reason) = first.request(health, "");
        assert_eq!(status, 503, "{reason}");
        ensure(reason.contains("waiting for peers"), reason)
    });
    eventually(|| ensure(first.log().contains("waiting for peers"), first.log()));
    let is_repairing = |value| {
        let (_, metrics) = first.request("GET /metrics", "");
        let line = format!("\nlittle_raft_is_repairing {value}\n");
        ensure(metrics.contains(&line), metrics)
    };
    is_repairing(1).unwrap();
    let _peers = [2, 3].map(|id| cluster.serve_one(id, &[]));
    eventually(|| ensure(first.request(health, "").0 == 200, first.log()));
    eventually(|| is_repairing(0));
    assert!(!first.log().contains("panicked"), "{}", first.log());
}

/// Recovers a cluster from one replica, which must keep its data and pass it on to a new replica.
pub fn check_quorum_loss_is_recovered(
    binary: &'static str,
    write: impl Fn(&Process, usize) -> Result<(), String>,
    count: impl Fn(&Process) -> Result<usize, String>,
) {
    let cluster = Cluster::new(binary, 2);
    let await_items = |replica: &Process, expected| {
        eventually(|| count(replica).and_then(|n| ensure(n == expected, format!("{n} items"))));
    };
    let replicas = cluster.start(&[]);
    eventually(|| write(&replicas[0], 1));
    let recover = ["recover", "--data-dir=1", "--accept-data-loss"];
    cluster
        .run(&recover)
        .expect_err("a running replica should be rejected");
    drop(replicas);

    let plan = cluster.run(&recover[..2]).unwrap();
    assert!(plan.contains("Nothing was changed"), "{plan}");
    assert_eq!(cluster.run(&recover[..2]).unwrap(), plan);
    cluster.run(&recover).unwrap();
    let survivor = cluster.serve_one(1, &[]);
    eventually(|| write(&survivor, 2));
    await_items(&survivor, 2);
    let joined = cluster.join(3, free_address(), &[]);
    await_items(&joined, 2);

    // A recovery can lose writes, so its timeline does not supersede the original one.
    eventually(|| {
        let list = cluster.run(&["archive", "list", "--archive-url=archive"])?;
        let mut timelines = list
            .lines()
            .filter_map(|line| line.strip_prefix("timeline ")?.split(' ').next());
        let recovered = timelines.nth(1).ok_or(list.as_str())?;
        let timeline = format!("--from-timeline={recovered}");
        cluster.run(&["restore", "archive", "--dry-run", &timeline])
    });
}

/// Takes a backup, loses all disks, restores one replica, and lets a new replica join it.
pub fn check_backup_is_restored(
    binary: &'static str,
    write: impl Fn(&Process, usize) -> Result<(), String>,
    count: impl Fn(&Process) -> Result<usize, String>,
) {
    let cluster = Cluster::new(binary, 1);
    let original = cluster.serve_one(1, &[]);
    eventually(|| write(&original, 1));
    cluster.run(&["backup", "backup"]).unwrap();
    eventually(|| write(&original, 2));
    drop(original);

    let restore = |flags: &[&str]| cluster.run_for(1, &[&["restore", "backup"], flags].concat());
    assert!(restore(&[]).unwrap_err().contains("is not empty"));
    cluster.wipe(1);
    for flag in ["--dry-run", "--at=1h ago"] {
        assert!(restore(&[flag]).unwrap_err().contains("need an archive"));
    }
    restore(&[]).unwrap();
    let replicas = [
        cluster.serve_one(1, &[]),
        cluster.join(2, free_address(), &[]),
    ];
    for replica in &replicas {
        eventually(|| count(replica).and_then(|n| ensure(n == 1, format!("{n} items"))));
    }
}

fn remove_log(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            fs::remove_file(path).unwrap();
        }
    }
}
