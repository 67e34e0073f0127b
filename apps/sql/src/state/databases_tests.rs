//! Tests of multiple databases on one replica: forks, corruption and snapshot transfer.

use std::path::Path;
use std::{fs, io};

use littleraft::membership::ReplicaId;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot};

use crate::files::new_file::NewFile;
use crate::files::pages::PAGE_BYTES;
use crate::files::view::View;
use crate::fixtures::{TestReplica, staged, unstaged};
use crate::state::catalog::{DEFAULT, NewSettings};
use crate::state::command::{Action, Command};
use crate::state::machine::FLUSH_EVERY_ACTIVATIONS;
use crate::state::receipts::{Receipt, ReceiptStatus};
use crate::state::snapshot::{Inventory, inventory};

const TABLE: &str = "CREATE TABLE t (x); INSERT INTO t VALUES ('the first row')";

fn create(name: &str) -> Action {
    Action::Create(name.to_owned(), NewSettings::default())
}

fn fork(source: &str, name: &str) -> Action {
    Action::Fork(source.to_owned(), name.to_owned(), NewSettings::default())
}

fn insert(rows: u32) -> String {
    format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) \
         INSERT INTO t SELECT randomblob(3000) FROM n"
    )
}

/// A leader and its log.
struct Leader {
    replica: TestReplica,
    log: Vec<Action>,
}

impl Leader {
    /// Creates a leader with these databases, each of which has the table `t`.
    fn with(names: &[&str]) -> Self {
        let mut leader = Self {
            replica: TestReplica::new(),
            log: Vec::new(),
        };
        for name in names {
            leader.apply(create(name));
            leader.write(name, TABLE);
        }
        leader
    }

    fn apply(&mut self, action: Action) {
        assert!(self.replica.apply(&action), "{action:?}");
        self.log.push(action);
    }

    fn write(&mut self, name: &str, sql: &str) {
        self.apply(self.replica.write_to(name, sql));
    }

    /// Applies the entries that a replica is missing.
    fn replicate_to(&self, mut replica: TestReplica) -> TestReplica {
        for action in &self.log[replica.index as usize..] {
            assert!(replica.apply(action));
        }
        replica
    }

    /// Returns an unread snapshot at the current index.
    fn snapshot(&self, recipient: Inventory) -> (u64, impl Snapshot + use<>) {
        let query_inventory = Box::new(move |_| recipient.clone());
        assert!(
            self.replica
                .machine
                .local
                .request_inventory
                .set(query_inventory)
                .is_ok()
        );
        (
            self.replica.index,
            self.replica
                .machine
                .snapshot_for(ReplicaId(2))
                .expect("snapshot should succeed"),
        )
    }
}

/// Transfers a snapshot and returns its size in bytes.
fn send((index, mut snapshot): (u64, impl Snapshot), to: &mut TestReplica) -> io::Result<usize> {
    let mut bytes = Vec::new();
    snapshot.write_to(&mut bytes)?;
    install(index, &bytes, to).map(|()| bytes.len())
}

fn install(index: u64, mut bytes: &[u8], to: &mut TestReplica) -> io::Result<()> {
    let position = LogId::new(index, 1);
    let stager = to.machine.stager();
    let head = stager
        .expect("state machine should have a stager")
        .stage(position, &mut bytes)?;
    to.machine.restore(&mut head.as_slice())?;
    to.index = index;
    to.machine.commit(position, &LibraryState::default())
}

fn corrupt_row(path: &Path) {
    let mut bytes = fs::read(path).expect("file should exist");
    let offset = bytes.windows(9).position(|window| window == b"first row");
    bytes[offset.expect("file should contain the row")] ^= 1;
    fs::write(path, bytes).expect("file should be writable");
}

fn copy_of(replica: &TestReplica, name: &str, for_replica: &TestReplica) -> NewFile {
    let view = View::open(replica.file(name));
    let mut bytes = Vec::new();
    view.expect("view should open")
        .write_to(&mut bytes)
        .expect("database should be intact");
    NewFile::receive(for_replica.dir.path(), &mut bytes.as_slice())
        .expect("database should be intact")
}

fn file_count(replica: &TestReplica) -> usize {
    fs::read_dir(replica.dir.path().join("databases"))
        .expect("directory should exist")
        .count()
}

#[test]
fn late_change_does_not_affect_a_recreated_database() {
    let mut leader = Leader::with(&[]);
    leader.apply(create("a"));
    let delayed = leader.replica.write_to("a", TABLE);
    assert!(!leader.replica.apply(&create("a")) && !leader.replica.apply(&create("../a")));
    leader.apply(Action::Delete("a".to_owned()));
    leader.apply(create("a"));
    assert!(!leader.replica.apply(&delayed));
    assert!(leader.replica.dump_of("a").is_empty());
}

#[test]
fn deletion_removes_only_that_database_file() {
    let mut leader = Leader::with(&["a", "b"]);
    leader.apply(Action::Delete("a".to_owned()));
    leader.apply(create("c"));
    leader.write("c", TABLE);
    let replica = leader.replicate_to(TestReplica::new()).restart(|_| {});
    assert_eq!((replica.index, file_count(&replica)), (5, 2));
    assert_eq!(
        leader.replicate_to(replica).dump_of("c"),
        leader.replica.dump_of("c")
    );
}

#[test]
fn fork_has_the_source_state_at_its_entry() {
    let mut leader = Leader::with(&["a"]);
    // The first change is checkpointed to the main file, and the second stays in the WAL.
    leader.write("a", &insert(1_500));
    leader.write("a", "UPDATE t SET x = 'second' WHERE rowid = 2");
    let expected = leader.replica.database("a").with_copy(|| {
        leader.write("a", &insert(1_500));
        leader.write("a", "DELETE FROM t WHERE rowid > 10");
        leader.apply(fork("a", "b"));
        leader.replica.dump_of("a")
    });
    let mut expected = expected.expect("copy should succeed");
    leader.write("a", "DELETE FROM t");
    // The follower has not prepared a copy in advance. After the follower restarts, its source
    // database is ahead of the fork entry.
    let follower = leader.replicate_to(leader.replicate_to(TestReplica::new()).restart(|_| {}));
    assert!(leader.replica.dump_of("b") == expected && follower.dump_of("b") == expected);

    leader.write("b", "CREATE TABLE u (x)");
    expected.push("u: []".to_owned());
    assert!(leader.replicate_to(follower).dump_of("b") == expected);
    assert_eq!(leader.replica.dump_of("a"), ["t: []"]);
}

#[test]
fn corrupt_database_is_isolated_and_repaired_under_writes() {
    let mut leader = Leader::with(&["a", "b"]);
    let follower = leader.replicate_to(TestReplica::new());
    let path = follower.path("a");
    let follower = follower.restart(|_| corrupt_row(&path));
    for name in ["a", "b"] {
        leader.write(name, &insert(3));
    }
    leader.apply(fork("a", "c"));
    let follower = leader.replicate_to(follower);
    assert!(
        ["a", "c"]
            .iter()
            .all(|name| follower.database(name).open().is_err())
    );
    assert_eq!(follower.dump_of("b"), leader.replica.dump_of("b"));

    let database = follower.database("a");
    let old = copy_of(&leader.replica, "a", &follower);
    leader.write("a", &insert(3));
    let follower = leader.replicate_to(follower);
    assert!(
        database.install(old).is_err(),
        "an outdated copy should be rejected"
    );

    database.begin_repair();
    leader.write("a", &insert(3));
    let copy = copy_of(&leader.replica, "a", &follower);
    leader.write("a", "DELETE FROM t WHERE rowid > 1");
    let follower = leader.replicate_to(follower);
    database
        .install(copy)
        .expect("buffered changes should complete the copy");
    assert_eq!(follower.dump_of("a"), leader.replica.dump_of("a"));
    assert!(!path.exists());
}

#[test]
fn corruption_is_detected_before_a_client_read() {
    let remove = |path: &Path| fs::remove_file(path).expect("file should exist");
    let empty = |path: &Path| fs::write(path, "").expect("file should be writable");
    for corruption in [corrupt_row, remove, empty] {
        let mut leader = Leader::with(&["a", "b"]);
        // A deletion forces a sync.
        leader.apply(Action::Delete("b".to_owned()));
        let path = leader.replica.path("a");
        let replica = leader.replica.restart(|_| corruption(&path));
        let opened = replica.database("a").open_verified();
        assert!(opened.is_err_and(|error| error.is_corruption()));
    }
}

#[test]
fn leader_does_not_propose_a_corrupt_page() {
    let leader = Leader::with(&["a"]).replica;
    let database = leader.database("a");
    let file = leader.file("a");
    let checkpoint = "PRAGMA wal_checkpoint(TRUNCATE)";
    leader
        .client_of("a")
        .execute_batch(checkpoint)
        .expect("checkpoint should succeed");
    corrupt_row(&leader.path("a"));
    let change = leader.take("a", "INSERT INTO t VALUES (2)", &file.frames);
    assert!(change.is_err_and(|error| error.is_corruption()));
    assert_eq!(database.index(), None);
}

#[test]
fn snapshot_omits_databases_that_the_recipient_has() {
    let mut leader = Leader::with(&["large", "changed", "deleted"]);
    leader.write("large", &insert(100));
    let mut follower = leader.replicate_to(TestReplica::new());
    leader.write("changed", &insert(1));
    leader.apply(Action::Delete("deleted".to_owned()));
    leader.apply(fork("changed", "new"));
    leader.apply(create("empty"));
    let snapshot = leader.snapshot(inventory(&follower.machine.shared.databases));
    let bytes = send(snapshot, &mut follower).expect("transfer should succeed");
    assert!(bytes < 10 * PAGE_BYTES, "{bytes}");
    let follower = follower.restart(|_| {});
    assert_eq!(
        (follower.index, file_count(&follower)),
        (leader.replica.index, 3)
    );
    for name in ["large", "changed", "new", "empty"] {
        assert_eq!(follower.dump_of(name), leader.replica.dump_of(name));
    }
}

#[test]
fn snapshot_that_omits_a_needed_database_is_rejected() {
    let leader = Leader::with(&["a"]);
    let snapshot = leader.snapshot(inventory(&leader.replica.machine.shared.databases));
    assert!(send(snapshot, &mut TestReplica::new()).is_err());
}

#[test]
fn log_applies_after_a_snapshot_with_newer_or_deleted_files() {
    let mut leader = Leader::with(&["a", "b"]);
    // The snapshot also contains half of a staged change.
    let [first, last] = staged(leader.replica.write(TABLE));
    leader.apply(first);
    let snapshot = leader.snapshot(Inventory::new());
    leader.apply(last);
    leader.write("a", &insert(2));
    leader.apply(fork("b", "c"));
    leader.apply(Action::Delete("b".to_owned()));
    let mut follower = TestReplica::new();
    send(snapshot, &mut follower).expect("transfer should succeed");
    leader.write("a", &insert(2));
    let follower = leader.replicate_to(follower.restart(|_| {}));
    for name in [DEFAULT, "a", "c"] {
        assert_eq!(follower.dump_of(name), leader.replica.dump_of(name));
    }
}

#[test]
fn corrupt_snapshot_changes_nothing() {
    let leader = Leader::with(&["a"]);
    let mut follower = TestReplica::new();
    let mut bytes = Vec::new();
    let (index, mut snapshot) = leader.snapshot(Inventory::new());
    snapshot
        .write_to(&mut bytes)
        .expect("snapshot should be written");
    let offset = bytes.len() - 2;
    bytes[offset] ^= 1;
    assert!(install(index, &bytes, &mut follower).is_err());
    assert_eq!(file_count(&follower), 0);
}

#[test]
fn receipt_is_recorded_only_if_its_change_applies() {
    let mut replica = TestReplica::new();
    let local = replica.machine.local.clone();
    let guards: [_; 3] = std::array::from_fn(|_| local.receipts.register());
    let action = unstaged(replica.write(TABLE));
    for guard in &guards[..2] {
        let request_id = guard.request_id;
        let response = Some("done".into());
        let action = action.clone();
        let receipts = vec![Receipt {
            request_id,
            response,
        }];
        replica.apply_command(Command { action, receipts });
    }
    assert_eq!(guards[0].status(), ReceiptStatus::Committed("done".into()));
    assert_eq!(guards[1].status(), ReceiptStatus::NotCommitted);
    // A snapshot does not include the receipts of the entries that it replaces.
    send(
        Leader::with(&["a"]).snapshot(Inventory::new()),
        &mut replica,
    )
    .expect("transfer should succeed");
    assert_eq!(guards[2].status(), ReceiptStatus::Unknown);
}

#[test]
fn file_is_created_with_its_database() {
    let mut replica = TestReplica::new();
    assert!(replica.apply(&create("a")));
    assert!(replica.path("a").exists());
}

#[test]
fn unsynced_new_file_is_rebuilt_from_the_log() {
    let leader = Leader::with(&["a"]);
    for length in [0, PAGE_BYTES] {
        let replica = leader.replicate_to(TestReplica::new());
        let path = replica.path("a");
        let replica = replica.restart(|_| fs::write(path, vec![0; length]).unwrap());
        assert_eq!(
            leader.replicate_to(replica).dump_of("a"),
            leader.replica.dump_of("a")
        );
    }
}

#[test]
fn restart_replays_the_entries_of_few_databases() {
    let mut leader = Leader::with(&["a"]);
    // Further changes to an open database do not count.
    leader.write("a", &insert(1));
    for number in 0..FLUSH_EVERY_ACTIVATIONS {
        leader.apply(create(&number.to_string()));
    }
    let last = leader.replica.index;
    assert_eq!(leader.replica.restart(|_| {}).index, last - 1);
}
