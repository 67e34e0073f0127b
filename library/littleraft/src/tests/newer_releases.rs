//! Data and clusters of a newer release, which a replica must reject without a repair.

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::join::{JoinOutcome, JoinReply};
use littleraft_core::message::{AppendEntries, Body};
use littleraft_core::{
    ClusterTime, Codec, Entry, EntryKind, HardState, Identity, LogId, MemberId, Membership,
    Message, ReplicaId, SnapshotMeta, Write,
};
use littleraft_wal::Disk;

use super::fixture::{
    Journal, Node, SECOND, Settings, Store, Tasks, TestDisk, WorkerEnv, command, empty_append,
    heartbeat, id, initial_snapshot_meta, snapshot_at,
};
use crate::Replica;
use crate::raw::LibraryState;
use crate::state_machine::session::table::{Sessions, library_state};
use crate::storage::reconcile::persisted_meta;
use crate::storage::repairer::MemberFile;

const OWN: MemberId = MemberId { replica: ReplicaId(1), directory_id: 1 };
const OUTDATED: &str = "the cluster needs Little Raft 99.0 or later";
const UNKNOWN_FORMAT: &str = "use the binary that wrote it";
/// A CBOR value that is not a struct.
const UNDECODABLE: &[u8] = &[0xf5];

fn needing(release: (u32, u32)) -> Membership {
    Membership { version: 2, min_release: Some(release), ..initial_snapshot_meta(1, 3).membership }
}

fn membership_entry(payload: Bytes) -> Entry {
    Entry { kind: EntryKind::Membership, ..command(1, payload) }
}

fn start_with_log(base: Option<SnapshotMeta>, entries: Vec<Entry>) -> Node {
    let disk = TestDisk::of_member(OWN, &initial_snapshot_meta(1, 3));
    let hard_state = HardState { current_term: 1, ..HardState::default() };
    let write = Write { id: 0, hard_state, base: base.map(Box::new), entries: entries.into() };
    disk.open_storage(OWN).append(&write).unwrap();
    Node::start(0, disk, &Settings::default(), Duration::ZERO)
}

/// Starts a member whose log has a membership entry with this payload.
fn start_with_membership(payload: Bytes) -> Node {
    start_with_log(None, vec![membership_entry(payload)])
}

#[track_caller]
fn assert_stopped_without_repair(node: &Node, text: &str) {
    let status = node.status();
    assert_eq!(status.repair, None);
    let reason = status.stopped.expect("replica should have stopped").to_string();
    assert!(reason.contains(text), "{reason}");
}

#[test]
fn start_checks_each_membership_in_the_log() {
    assert!(start_with_membership(needing((0, 3)).to_bytes()).is_running());
    for (payload, text) in
        [(needing((99, 0)).to_bytes(), OUTDATED), (UNDECODABLE.into(), UNKNOWN_FORMAT)]
    {
        let node = start_with_membership(payload);
        assert_stopped_without_repair(&node, "failed to start");
        assert_stopped_without_repair(&node, text);
    }
}

#[test]
fn start_checks_the_base_of_the_log() {
    let base = SnapshotMeta { membership: needing((99, 0)), ..snapshot_at(5, 1) };
    assert_stopped_without_repair(&start_with_log(Some(base), Vec::new()), OUTDATED);
}

#[test]
fn start_checks_a_snapshot_that_is_ahead_of_the_log() {
    let env = WorkerEnv::new();
    env.save_snapshot(
        &SnapshotMeta { membership: needing((99, 0)), ..snapshot_at(5, 1) },
        Vec::new(),
    );
    let disk = env.disk.clone();
    drop(env);
    let node = Node::start(0, disk, &Settings::default(), Duration::ZERO);
    assert_stopped_without_repair(&node, OUTDATED);
}

/// Corrupts the log, and writes a member file that needs this release.
fn corrupt_log(disk: &TestDisk, release: (u32, u32)) {
    let repairer = disk.repairer();
    let file = MemberFile::new(disk.open_storage(OWN).identity, needing(release));
    assert!(repairer.write_member_file(&file).is_empty());
    disk.remove(&repairer.dir.join("manifest")).unwrap();
}

fn start_corrupt(release: (u32, u32)) -> Node {
    let disk = TestDisk::of_member(OWN, &initial_snapshot_meta(1, 3));
    corrupt_log(&disk, release);
    Node::start(0, disk, &Settings::default(), Duration::ZERO)
}

#[test]
fn outdated_member_does_not_repair_its_data() {
    assert_stopped_without_repair(&start_corrupt((99, 0)), OUTDATED);
}

#[test]
fn newer_snapshot_is_kept_even_if_the_log_is_corrupt() {
    let env = WorkerEnv::with_disk(TestDisk::of_member(OWN, &initial_snapshot_meta(1, 3)));
    env.save_snapshot(&snapshot_at(5, 1), Vec::new());
    let disk = env.disk.clone();
    drop(env);
    corrupt_log(&disk, (0, 3));
    disk.make_snapshot_undecodable();
    let node = Node::start(0, disk, &Settings::default(), Duration::ZERO);
    assert_stopped_without_repair(&node, UNKNOWN_FORMAT);
}

/// Admits the node to a cluster that needs a newer release, and checks that it stops.
fn admit_to_newer_cluster(node: &mut Node) {
    let (_, request) = node.sent.try_recv().unwrap();
    let mut committed = SnapshotMeta { membership: needing((99, 0)), ..snapshot_at(5, 1) };
    committed.membership.members[0].directory_id = Some(request.from.directory_id);
    let outcome = JoinOutcome::Accepted(committed);
    let reply = JoinReply { address: String::new(), process: request.process, outcome };
    let body = Body::JoinReply(reply.into());
    node.deliver(Message { to: request.from, body, ..heartbeat() });
    let reason = node.status().stopped.expect("replica should have stopped").to_string();
    assert!(reason.contains(OUTDATED), "{reason}");
}

#[test]
fn repair_checks_the_committed_membership_before_it_moves_data() {
    let mut node = start_corrupt((0, 3));
    admit_to_newer_cluster(&mut node);
    let names = node.disk.list(&node.disk.repairer().dir).unwrap();
    assert!(!names.iter().any(|name| name == "corrupt"), "{names:?}");
}

#[test]
fn join_checks_the_committed_membership() {
    let builder = Replica::builder(1).address("1").join(["2"]);
    let tasks = Tasks::new(1, Duration::ZERO);
    let mut node =
        Node::new(builder, Journal::default, TestDisk::default(), &Settings::default(), tasks);
    node.run();
    admit_to_newer_cluster(&mut node);
    assert_eq!(node.disk.open_storage(OWN).identity.joined_cluster(), None);
}

#[test]
fn member_stops_when_the_cluster_needs_a_newer_release() {
    let mut node = <Node>::scripted(SECOND);
    let entries = [membership_entry(needing((99, 0)).to_bytes())].into();
    node.receive(Body::AppendEntries(AppendEntries { entries, ..empty_append() }));
    assert_stopped_without_repair(&node, OUTDATED);
}

#[test]
fn library_state_is_corrupt_only_if_its_checksum_is_invalid() {
    let base = SnapshotMeta { position: LogId::new(1, 1), ..initial_snapshot_meta(1, 3) };
    let error = |bytes: Vec<u8>| {
        let store =
            Store { committed: (base.position, LibraryState(bytes.into())), ..Store::default() };
        persisted_meta(&store, &base).unwrap_err()
    };
    let mut sessions = Sessions::default();
    sessions.advance_time(1, ClusterTime::from_nanos(1 << 60));
    let intact = library_state(&base, &sessions).0;
    for at in 0..intact.len() {
        // No change makes it look like format 12, which has no checksum.
        for bits in 1..=u8::MAX {
            let mut changed = intact.to_vec();
            changed[at] ^= bits;
            assert!(error(changed).corruption().is_some(), "byte {at}, bits {bits:b}");
        }
        assert!(error(vec![0; at]).corruption().is_some(), "{at} zeros");
    }
    let newer = error([UNDECODABLE, &crc32c::crc32c(UNDECODABLE).to_le_bytes()].concat());
    assert_eq!(newer.corruption(), None);
    assert!(newer.to_string().contains(UNKNOWN_FORMAT), "{newer}");
}

/// Otherwise, a member that has lost its data directory could bootstrap a second cluster.
#[test]
fn undecodable_member_file_is_not_treated_as_missing() {
    let disk = TestDisk::default();
    let repairer = disk.repairer();
    let identity = Identity { cluster: 1, replica: id(0), directory_id: 1 };
    let file = MemberFile::new(identity, initial_snapshot_meta(1, 3).membership);
    disk.create_dir(&repairer.dir).unwrap();
    assert!(repairer.write_member_file(&file).is_empty());
    disk.remove(&repairer.dir.join("members")).unwrap();

    let path = repairer.member_file_path().unwrap();
    let header: &[u8] = b"Little Raft member file, format 99.\n";
    let checksum = crc32c::crc32c(UNDECODABLE).to_le_bytes();
    disk.replace_file(&path, &[header, &checksum, UNDECODABLE].concat()).unwrap();
    let error = repairer.member_file().unwrap_err();
    assert!(error.to_string().contains(UNKNOWN_FORMAT), "{error}");
}
