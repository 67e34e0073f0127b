//! Repairs of a running member, and the member file that they depend on.

use std::io;
use std::sync::Arc;

use littleraft_core::{Change, Identity};
use littleraft_wal::Disk;

use super::fixture::{
    Cluster, Node, REQUEST_TIMEOUT, SECOND, TICK, TestDisk, id, initial_snapshot_meta, outcome,
};
use crate::error::{FatalCause, StartError, Unavailable};
use crate::runtime::host::TaskKind;
use crate::storage::markers::Markers;
use crate::storage::repairer::MemberFile;

#[test]
fn unusable_received_snapshot_is_repaired() {
    let (mut cluster, _, follower) = Cluster::start();
    cluster.restart_after_compaction(follower);
    cluster.nodes[follower].tasks.hold(TaskKind::Apply);
    cluster.until(|cluster| cluster.nodes[follower].has_compacted(1));
    cluster.nodes[follower].disk.corrupt_snapshot(|_| 40);
    cluster.nodes[follower].tasks.release(TaskKind::Apply);
    cluster.until(|cluster| {
        cluster.nodes[follower].status().repair.is_some_and(|repair| repair.finished_at.is_some())
    });
    assert_eq!(cluster.read(follower).unwrap().commands, ["x", "x"]);
}

#[test]
fn status_shows_why_a_repair_waits() {
    let mut node = <Node>::scripted(SECOND);
    node.replica.report_corruption(|_| Err(io::ErrorKind::InvalidData.into()));
    node.run();
    let pending = node.propose("x");
    node.run();
    node.advance(REQUEST_TIMEOUT);
    let status = node.status();
    assert_eq!(status.repair.unwrap().waiting, Some(status.joining.unwrap().to_string()));
    assert_eq!(outcome(pending), Err(Unavailable::Repairing.into()));
}

#[test]
fn status_shows_a_repair_without_interruption() {
    let (mut cluster, _, follower) = Cluster::start();
    let replica = cluster.nodes[follower].replica.clone();
    replica.report_corruption(|_| Err(io::ErrorKind::InvalidData.into()));
    cluster.until(|_| replica.status().repair.is_some());
    let ended = replica.status_when(|status| {
        status.repair.as_ref().is_none_or(|repair| repair.finished_at.is_some())
    });
    assert!(cluster.wait(ended).unwrap().repair.is_some());
}

/// A result may be a view of the state's files, which `Builder::before_repair` would wait for.
#[test]
fn unclaimed_result_is_dropped_before_a_repair() {
    let mut node = <Node>::scripted(SECOND);
    node.commit_first_entry();
    let files = Arc::new(());
    let view = files.clone();
    let read = node.replica.read_at_least(0, |_| view);
    node.run();
    assert!(read.is_ready());
    drop(read);
    node.replica.report_corruption(|_| Err(io::ErrorKind::InvalidData.into()));
    node.run();
    assert!(node.replica.is_repairing());
    assert_eq!(Arc::strong_count(&files), 1);
}

#[test]
fn empty_mount_point_is_rejected_but_a_moved_directory_is_not() {
    let disk = TestDisk::default();
    let repairer = disk.repairer();
    disk.create_dir(&repairer.dir).unwrap();
    let identity = Identity { cluster: 1, replica: id(0), directory_id: 1 };
    let mut file = MemberFile::new(identity, initial_snapshot_meta(1, 3).membership);
    file.is_mounted = true;
    assert!(repairer.write_member_file(&file).is_empty());
    assert_eq!(repairer.member_file().unwrap(), Some(file));

    disk.remove(&repairer.dir.join("members")).unwrap();
    let error = repairer.member_file().unwrap_err();
    assert!(matches!(error.fatal_cause(), Some(FatalCause::NotMounted { .. })), "{error}");
}

#[test]
fn inaccessible_member_file_is_not_treated_as_missing() {
    let disk = TestDisk::default();
    assert_eq!(disk.repairer().member_file().unwrap(), None);
    disk.fail_lookups(io::ErrorKind::Other);
    let error = disk.repairer().member_file().unwrap_err();
    assert!(matches!(error, StartError::Io { .. }), "{error}");
}

/// A relative data directory is usable even if this user cannot search its ancestors, and therefore
/// cannot reach the outer copy by its absolute path.
#[test]
fn unsearchable_directory_has_no_member_file() {
    let disk = TestDisk::default();
    disk.fail_lookups(io::ErrorKind::PermissionDenied);
    assert_eq!(disk.repairer().member_file().unwrap(), None);
}

#[test]
fn inaccessible_stop_marker_is_not_treated_as_missing() {
    let disk = TestDisk::default();
    let marker = Markers { disk: Arc::new(disk.clone()), dir: "/data".into() };
    marker.check_start().unwrap();
    disk.fail_lookups(io::ErrorKind::Other);
    let error = marker.check_start().unwrap_err();
    assert!(matches!(error, StartError::Io { .. }), "{error}");
}

/// Returns a cluster whose first node writes its member file only in [`finish_write`].
fn with_slow_member_file() -> Cluster {
    let (mut cluster, ..) = Cluster::start();
    cluster.nodes[0].tasks.hold(TaskKind::MemberFile);
    cluster
}

fn is_writing(cluster: &mut Cluster) -> bool {
    cluster.nodes[0].tasks.kinds().contains(&TaskKind::MemberFile)
}

fn finish_write(cluster: &mut Cluster) {
    assert!(is_writing(cluster));
    let tasks = &mut cluster.nodes[0].tasks;
    tasks.hold(TaskKind::Raft);
    tasks.release(TaskKind::MemberFile);
    tasks.run();
    tasks.hold(TaskKind::MemberFile);
    tasks.release(TaskKind::Raft);
    tasks.run();
}

fn assert_file_is_current(cluster: &mut Cluster) {
    cluster.advance(2 * SECOND);
    assert!(!is_writing(cluster));
    let node = &cluster.nodes[0];
    let file = node.disk.repairer().member_file().unwrap().unwrap();
    assert_eq!(file.members, *node.status().stored_membership());
}

#[test]
fn changes_during_a_write_are_merged_into_one_more_write() {
    let mut cluster = with_slow_member_file();
    for version in 1..=3 {
        cluster.change(0, Change::SetMetadata(id(0), version.to_string())).unwrap();
    }
    finish_write(&mut cluster);
    finish_write(&mut cluster);
    assert_file_is_current(&mut cluster);
}

#[test]
fn failed_write_is_retried_with_backoff() {
    let mut cluster = with_slow_member_file();
    for version in 1..=2 {
        cluster.nodes[0].disk.set_full(true);
        cluster.change(0, Change::SetMetadata(id(0), version.to_string())).unwrap();
        for backoff in [100, 200, 400, 800, 1000] {
            finish_write(&mut cluster);
            let failed_at = cluster.elapsed;
            cluster.until(is_writing);
            assert_eq!(cluster.elapsed - failed_at, backoff * TICK);
        }
        cluster.nodes[0].disk.set_full(false);
        finish_write(&mut cluster);
        assert_file_is_current(&mut cluster);
    }
}
