//! Tests that a change made on one replica is applied identically on all replicas.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io};

use apps_common::Restorable;
use littleraft::Context;
use littleraft::raw::{Bytes, DurableStateMachine, LibraryState, LogId, RawStateMachine};
use littleraft_test_support::until;
use parking_lot::Mutex;
use rusqlite::Connection;
use rusqlite::types::Value;
use tempfile::TempDir;

use crate::files::database::Database;
use crate::files::frames::Frames;
use crate::files::open::{Change, OpenFile};
use crate::files::pages::{PAGE_BYTES, Page, PagesError, checksum_with};
use crate::files::write_queue::WritePermit;
use crate::state::catalog::DEFAULT;
use crate::state::command::{Action, Command, NewPages, Outcome};
use crate::state::machine::Machine;
use crate::state::staged::Progress;
use crate::statements::change::{begin, take};
use crate::statements::client::Client;
use crate::statements::temp_files::TempBudget;

/// A state machine and its directory. Methods without a `name` parameter use the default database.
pub struct TestReplica {
    pub machine: Machine,
    pub dir: TempDir,
    pub index: u64,
}

impl TestReplica {
    pub fn new() -> Self {
        Self::open(tempfile::tempdir().expect("temp dir should be created"))
    }

    pub fn open(dir: TempDir) -> Self {
        let machine = Machine::open(dir.path()).expect("state machine should open");
        let index = machine.last_persisted().0.index;
        Self {
            machine,
            dir,
            index,
        }
    }

    pub fn apply(&mut self, action: &Action) -> bool {
        self.apply_command(action.clone().into())
    }

    pub fn apply_command(&mut self, command: Command) -> bool {
        let outcome = self.try_apply(command);
        self.index += 1;
        let position = LogId::new(self.index, 1);
        let is_applied = outcome.expect("command should apply") == Outcome::Applied;
        let committed = self.machine.commit(position, &LibraryState::default());
        committed.expect("commit should succeed");
        is_applied
    }

    /// Applies an action as the next entry and returns its error.
    fn apply_error(&mut self, action: &Action) -> io::Error {
        self.try_apply(action.clone().into())
            .expect_err("apply should fail")
    }

    fn try_apply(&mut self, command: Command) -> io::Result<Outcome> {
        let context = Context::new(self.index + 1, SystemTime::UNIX_EPOCH);
        let encoding = Machine::COMMAND_ENCODING;
        let command = (encoding.decode)(&(encoding.encode)(&command)?)?;
        self.machine.apply(command, &context)
    }

    pub fn database(&self, name: &str) -> Arc<Database> {
        let id = self.machine.shared.catalog.lock().databases[name].id;
        self.machine
            .shared
            .databases
            .get(id)
            .expect("database should exist")
    }

    pub fn file(&self, name: &str) -> Arc<OpenFile> {
        self.database(name)
            .open_verified()
            .expect("database should be intact")
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.database(name).stored().path.clone()
    }

    pub fn client_of(&self, name: &str) -> Connection {
        let path = &self.file(name).stored.path;
        let budget = TempBudget::new(path, &Arc::default());
        let client = Client::open(path, 0, budget).expect("connection should open");
        let connection =
            Arc::into_inner(client.connection).expect("connection should have no other owner");
        connection.into_inner()
    }

    fn permit(&self) -> WritePermit {
        let runtime = tokio::runtime::Runtime::new().expect("runtime should start");
        let permit = runtime.block_on(Arc::clone(&self.file(DEFAULT).write_queue).wait());
        permit.expect("write permit should be available")
    }

    fn client(&self) -> Connection {
        self.client_of(DEFAULT)
    }

    /// Runs statements in a local transaction and returns the action that replicates its changes.
    pub fn write_to(&self, name: &str, statements: &str) -> Action {
        let change = self.take(name, statements, &self.file(name).frames);
        let change = change
            .expect(statements)
            .expect("statements should change a page");
        let id = self.database(name).id;
        let name = name.to_owned();
        Action::Change(NewPages {
            name,
            id,
            ..new_pages(change)
        })
    }

    pub fn write(&self, statements: &str) -> Change {
        let change = self.take(DEFAULT, statements, &self.file(DEFAULT).frames);
        change
            .expect(statements)
            .expect("statements should change a page")
    }

    pub fn take(
        &self,
        name: &str,
        sql: &str,
        frames: &Frames,
    ) -> Result<Option<Change>, PagesError> {
        let client = self.client_of(name);
        let pages = begin(&client, u32::MAX - 1).expect("write transaction should begin");
        client.execute_batch(sql).expect(sql);
        let (base, pages) = take(&client, frames, pages)?;
        self.file(name).compare(base, pages)
    }

    /// Stops the replica, calls `while_stopped` with the replica's directory, and restarts the
    /// replica from its last synced state.
    pub fn restart(self, while_stopped: impl FnOnce(&Path)) -> Self {
        let Self { machine, dir, .. } = self;
        drop(machine);
        while_stopped(dir.path());
        Self::open(dir)
    }

    pub fn dump_of(&self, name: &str) -> Vec<String> {
        let client = self.client_of(name);
        let check = client.query_row("PRAGMA integrity_check", [], |row| row.get(0));
        assert_eq!(check, Ok("ok".to_owned()));
        dump(&client)
    }

    fn dump(&self) -> Vec<String> {
        self.dump_of(DEFAULT)
    }
}

pub fn new_pages(change: Change) -> NewPages {
    NewPages {
        name: DEFAULT.to_owned(),
        id: 0,
        base: change.base,
        checksum: change.checksum,
        staged: Progress::default(),
        pages: change.pages,
    }
}

pub fn unstaged(change: Change) -> Action {
    Action::Change(new_pages(change))
}

/// Splits a change into two commands, the first of which stages all pages.
pub fn staged(change: Change) -> [Action; 2] {
    let mut last = new_pages(change);
    let pages = std::mem::take(&mut last.pages);
    let progress = |pages| Progress { change: 1, pages };
    last.staged = progress(pages.len() as u32);
    [Action::Stage(progress(0), pages), Action::Change(last)]
}

/// Returns all rows of all tables.
pub fn dump(connection: &Connection) -> Vec<String> {
    let rows = |sql: &str| -> Vec<Vec<Value>> {
        let mut select = connection.prepare(sql).expect(sql);
        let columns = select.column_count();
        let rows = select.query_map([], |row| (0..columns).map(|index| row.get(index)).collect());
        rows.expect(sql).map(|row| row.expect(sql)).collect()
    };
    let tables = rows("SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name");
    let dump = tables.iter().map(|table| {
        let Value::Text(name) = &table[0] else {
            panic!("table name should be text")
        };
        format!("{name}: {:?}", rows(&format!("SELECT * FROM \"{name}\"")))
    });
    dump.collect()
}

/// Transactions that cover the SQLite features with their own storage logic: triggers, full-text
/// search and R-trees.
const TRANSACTIONS: &[&str] = &[
    "CREATE TABLE a (id INTEGER PRIMARY KEY, x TEXT, y BLOB)",
    "INSERT INTO a (x) VALUES ('one'), ('two')",
    "CREATE TABLE b (k TEXT UNIQUE); \
     CREATE TRIGGER t AFTER INSERT ON a BEGIN INSERT INTO b VALUES (new.x || new.id); END",
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)
     INSERT INTO a (x, y) SELECT 'r' || i, zeroblob(i % 300) FROM n",
    "DELETE FROM a WHERE id % 3 = 0",
    "ALTER TABLE a ADD COLUMN z DEFAULT 5; UPDATE a SET x = x || 'q'",
    "DROP TABLE b; DROP TRIGGER t",
    "CREATE VIRTUAL TABLE f USING fts5(text)",
    "INSERT INTO f VALUES ('hello world'), ('the quick fox')",
    "INSERT INTO f SELECT x FROM a LIMIT 500",
    "CREATE VIRTUAL TABLE r USING rtree(id, a, b)",
    "INSERT INTO r SELECT id + 10, id, id + 1 FROM a LIMIT 700",
    "DELETE FROM f WHERE rowid < 100; UPDATE r SET b = b + 1",
    "DELETE FROM a",
    "SAVEPOINT s; INSERT INTO a (x) SELECT text FROM f; ROLLBACK TO s; RELEASE s; \
     PRAGMA user_version = 7",
    "CREATE INDEX i ON a (x); INSERT INTO a (x) SELECT text FROM f",
    "DROP TABLE a",
];

#[test]
fn transaction_changes_reach_all_replicas() {
    let mut leader = TestReplica::new();
    let mut follower = TestReplica::new();
    let plain = Connection::open_in_memory().expect("in-memory database should open");
    for statements in TRANSACTIONS {
        plain.execute_batch(statements).expect(statements);
        // A rolled-back transaction leaves pages in the WAL.
        leader.write(
            "CREATE TABLE junk AS SELECT * FROM sqlite_schema; CREATE INDEX k ON junk (sql)",
        );
        let change = unstaged(leader.write(statements));
        assert!(
            leader.apply(&change) && follower.apply(&change),
            "{statements}"
        );
        let expected = dump(&plain);
        assert_eq!(leader.dump(), expected, "{statements}");
        assert_eq!(follower.dump(), expected, "{statements}");
    }
    assert_eq!(leader.file(DEFAULT).stamp(), follower.file(DEFAULT).stamp());
}

#[test]
fn no_change_is_missed_after_a_wal_restart() {
    let mut replica = TestReplica::new();
    let tables = "CREATE TABLE a (x UNIQUE); \
        CREATE TABLE b (x REFERENCES a (x) DEFERRABLE INITIALLY DEFERRED)";
    assert!(replica.apply(&unstaged(replica.write(tables))));
    // After a full checkpoint, the next transaction restarts the WAL. Because that transaction
    // fails, the following transaction restarts the WAL again.
    let checkpoint = "PRAGMA wal_checkpoint";
    let busy = replica.client().query_row(checkpoint, [], |row| row.get(0));
    assert_eq!(busy, Ok(0));
    let rejected = replica.take(
        DEFAULT,
        "INSERT INTO b VALUES (1)",
        &replica.file(DEFAULT).frames,
    );
    assert!(rejected.is_err(), "{rejected:?}");
    assert!(replica.apply(&unstaged(replica.write("INSERT INTO a VALUES (1)"))));
    assert!(replica.dump()[0].contains("Integer(1)"));
}

#[test]
fn no_change_is_missed_in_a_large_wal() {
    let mut replica = TestReplica::new();
    // Each block of the WAL index holds 4,096 page numbers.
    let fill = "CREATE TABLE a (x);
         WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000) \
         INSERT INTO a SELECT zeroblob(3000) FROM n";
    assert!(replica.apply(&unstaged(replica.write(fill))));
    assert!(replica.apply(&unstaged(replica.write("UPDATE a SET x = x'01'"))));
    let counted = "SELECT count(*), sum(x = x'01') FROM a";
    let counted = replica
        .client()
        .query_row(counted, [], |row| Ok((row.get(0)?, row.get(1)?)));
    assert_eq!(counted, Ok((5_000, 5_000)));
}

#[test]
fn no_change_is_missed_after_an_external_connection() {
    let mut replica = TestReplica::new();
    let create = unstaged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&create));
    let path = replica.path(DEFAULT);
    let mut replica = replica.restart(|_| {
        let other = Connection::open(path).expect("connection should open");
        assert_eq!(dump(&other), ["a: []"]);
    });
    // The whole log is replayed.
    assert!(replica.apply(&create));
    assert!(replica.apply(&unstaged(replica.write("INSERT INTO a VALUES (1)"))));
    assert!(replica.dump()[0].contains("Integer(1)"));
}

#[test]
fn undetectable_changes_are_not_treated_as_empty() {
    let mut replica = TestReplica::new();
    let other = TestReplica::new();
    assert!(replica.apply(&unstaged(
        replica.write("CREATE TABLE a (x); INSERT INTO a VALUES (1)")
    )));
    let missed = replica.take(DEFAULT, "UPDATE a SET x = 2", &other.file(DEFAULT).frames);
    assert!(missed.is_err(), "{missed:?}");
    let empty = replica.take(DEFAULT, "UPDATE a SET x = x", &replica.file(DEFAULT).frames);
    assert_eq!(empty.expect("no-op transaction should succeed"), None);
}

#[test]
fn only_one_of_two_conflicting_changes_applies() {
    let mut replica = TestReplica::new();
    let create = unstaged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&create));
    let [one, other] =
        [1, 2].map(|x| unstaged(replica.write(&format!("INSERT INTO a VALUES ({x})"))));
    assert!(replica.apply(&one));
    assert!(!replica.apply(&other));
    // A duplicate is also rejected.
    assert!(!replica.apply(&one));
    assert!(replica.dump()[0].contains("Integer(1)"));
}

#[test]
fn apply_rolls_back_a_client_transaction() {
    let mut replica = TestReplica::new();
    let change = unstaged(replica.write("CREATE TABLE a (x)"));
    let client = Arc::new(Mutex::new(replica.client()));
    let permit = replica.permit();
    let interrupt;
    {
        let client = client.lock();
        client
            .execute_batch("BEGIN IMMEDIATE; CREATE TABLE b (x)")
            .expect("write transaction should begin");
        interrupt = client.get_interrupt_handle();
    }
    permit.begin_writing(&client, interrupt);
    assert!(replica.apply(&change));
    assert!(client.lock().is_autocommit());
}

#[test]
fn preempted_writer_proposes_nothing() {
    let mut replica = TestReplica::new();
    let change = unstaged(replica.write("CREATE TABLE a (x)"));
    let client = Arc::new(Mutex::new(replica.client()));
    let permit = replica.permit();
    std::thread::scope(|scope| {
        let writes = client.lock();
        writes
            .execute_batch("BEGIN IMMEDIATE")
            .expect("write transaction should begin");
        permit.begin_writing(&client, writes.get_interrupt_handle());
        let applied = scope.spawn(|| replica.apply(&change));
        let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) \
            SELECT count(*) FROM n";
        let ended = writes.query_row(endless, [], |row| row.get::<_, i64>(0));
        assert!(
            ended.is_err(),
            "the state machine should interrupt the statement"
        );
        // Waiting for the change here would deadlock, because the state machine is waiting for this
        // connection.
        assert!(!permit.end_writing());
        drop(writes);
        assert!(applied.join().expect("thread should not panic"));
    });
}

#[test]
fn corrupt_or_missing_catalog_is_reported_as_corruption() {
    let mut replica = TestReplica::new();
    assert!(replica.apply(&unstaged(replica.write("CREATE TABLE a (x)"))));
    let directory = replica.dir.path();
    let catalog = replica.dir.path().join("catalog");
    let mut bytes = fs::read(&catalog).expect("file should exist");
    bytes[0] ^= 1;
    fs::write(&catalog, bytes).expect("file should be writable");
    assert!(Machine::open(directory).is_err_and(|error| error.is_corruption()));
    fs::remove_file(catalog).expect("file should exist");
    assert!(Machine::open(directory).is_err_and(|error| error.is_corruption()));
}

/// Returns commands that each differ from a valid change in one way.
fn invalid_commands(replica: &TestReplica, valid: &Change) -> Vec<Action> {
    let page = |number, bytes| Page {
        number,
        content: vec![7; bytes].into(),
    };
    let first = |offset: usize, byte| {
        let mut content = valid.pages[0].content.to_vec();
        content[offset] = byte;
        Page {
            number: 1,
            content: content.into(),
        }
    };
    let mut commands = Vec::new();
    let mut invalid_pages = vec![page(1, 10), page(2, 0), page(2, PAGE_BYTES + 1)];
    invalid_pages.extend([0, 1, 99, u32::MAX].map(|number| page(number, PAGE_BYTES)));
    // Corrupt these header fields: the magic string, page size, versions, payload fractions, page
    // count, schema format, auto_vacuum mode, encoding and stamp.
    invalid_pages
        .extend([0, 16, 18, 19, 21, 28, 31, 47, 55, 59, 72].map(|offset| first(offset, 255)));
    invalid_pages.extend([first(31, 0), first(31, 1)]);
    for page in invalid_pages {
        let mut change = valid.clone();
        change.pages.retain(|other| other.number != page.number);
        change.pages.push(page.clone());
        // Fix the checksum where possible, so that it is not the reason for the rejection.
        if page.content.len() == PAGE_BYTES {
            let pages = change.pages.iter().cloned().map(Ok);
            change.checksum =
                checksum_with(&replica.client(), pages).expect("pages should be readable");
        }
        commands.push(unstaged(change));
    }
    let mut twice = valid.clone();
    twice.pages.push(valid.pages[0].clone());
    commands.push(unstaged(twice));
    let stage = |change, pages| Action::Stage(Progress { change, pages: 0 }, pages);
    commands.extend([
        stage(0, valid.pages.clone()),
        stage(1, vec![]),
        stage(1, vec![page(2, 5)]),
    ]);
    commands
}

#[test]
fn invalid_command_is_rejected_before_and_after_restart() {
    let mut replica = TestReplica::new();
    let create = unstaged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&create));
    let valid = replica.write("CREATE TABLE b (x); INSERT INTO a VALUES (1)");
    let invalid = invalid_commands(&replica, &valid);
    let apply_remaining = |replica: &mut TestReplica| {
        let catalog = replica.machine.shared.catalog.lock().clone();
        for (number, command) in invalid.iter().enumerate() {
            assert!(!replica.apply(command), "command {number}");
        }
        assert_eq!(*replica.machine.shared.catalog.lock(), catalog);
        assert!(replica.apply(&unstaged(valid.clone())));
        assert_eq!(replica.dump(), ["a: [[Integer(1)]]", "b: []"]);
    };
    apply_remaining(&mut replica);
    let mut replica = replica.restart(|_| {});
    assert!(replica.apply(&create));
    apply_remaining(&mut replica);
}

#[test]
fn unparsable_pages_do_not_stop_a_replica() {
    let mut replica = TestReplica::new();
    let valid = replica.write("CREATE TABLE a (x)");
    let mut garbage = valid.clone();
    let mut first = garbage.pages[0].content.to_vec();
    first[100..].fill(7);
    garbage.pages[0].content = first.into();
    let pages = garbage.pages.iter().cloned().map(Ok);
    garbage.checksum = checksum_with(&replica.client(), pages).expect("pages should be readable");
    let garbage = unstaged(garbage);
    assert!(replica.apply(&garbage));

    let mut replica = replica.restart(|_| {});
    assert!(replica.apply(&garbage));
    assert!(replica.database(DEFAULT).open_verified().is_ok());
    // A backup can replace the unparsable pages.
    assert!(replica.apply(&unstaged(Change { base: 1, ..valid })));
    assert_eq!(replica.dump(), ["a: []"]);
}

#[test]
fn corrupt_staged_pages_stop_the_replica() {
    let mut replica = TestReplica::new();
    let [first, last] = staged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&first));
    let path = replica.dir.path().join("staged-0000000000000001");
    let mut bytes = fs::read(&path).expect("file should exist");
    bytes[5_000] ^= 1;
    fs::write(path, bytes).expect("file should be writable");
    let error = replica.apply_error(&last);
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}

#[test]
fn staged_change_can_be_retried_after_an_io_error() {
    let mut replica = TestReplica::new();
    let [first, last] = staged(replica.write("CREATE TABLE a (x)"));
    // A directory in place of a file makes the system calls fail.
    let path = replica.dir.path().join("staged-0000000000000001");
    fs::create_dir(&path).unwrap();
    assert_eq!(
        replica.apply_error(&first).kind(),
        io::ErrorKind::IsADirectory
    );
    fs::remove_dir(&path).unwrap();
    assert!(replica.apply(&first));

    let database = replica.database(DEFAULT);
    until("the database is closed", || database.close_if_idle());
    let path = replica.path(DEFAULT);
    let moved = replica.dir.path().join("moved");
    fs::rename(&path, &moved).unwrap();
    fs::create_dir(&path).unwrap();
    assert_eq!(
        replica.apply_error(&last).kind(),
        io::ErrorKind::IsADirectory
    );
    // The check of a replayed archive must not report corruption either.
    let error = replica.machine.check().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
    fs::remove_dir(&path).unwrap();
    fs::rename(&moved, &path).unwrap();
    assert!(replica.apply(&last));
    assert_eq!(replica.dump(), ["a: []"]);
}

#[test]
fn failed_read_is_not_corruption() {
    let error = rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_IOERR_READ);
    assert!(!PagesError::from(rusqlite::Error::SqliteFailure(error, None)).is_corruption());
}

#[test]
fn fork_can_be_retried_after_an_io_error() {
    let mut replica = TestReplica::new();
    let change = unstaged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&change));
    let fork = Action::Fork(DEFAULT.into(), "copy".into(), Default::default());
    let path = replica.dir.path().join("databases/copy.2.1.sqlite");
    fs::create_dir(&path).unwrap();
    assert_eq!(
        replica.apply_error(&fork).kind(),
        io::ErrorKind::IsADirectory
    );
    fs::remove_dir(&path).unwrap();
    assert!(replica.apply(&fork));
    assert_eq!(replica.file("copy").stamp(), replica.file(DEFAULT).stamp());
}

#[test]
fn files_are_private() {
    let files = |directory: &Path| {
        let dirs = [directory.to_owned(), directory.join("databases")];
        let files = dirs.map(|dir| fs::read_dir(dir).expect("directory should be readable"));
        Vec::from_iter(
            files
                .into_iter()
                .flatten()
                .map(|entry| entry.expect("directory should be readable").path()),
        )
    };
    let mut replica = TestReplica::new().restart(|directory| {
        fs::write(directory.join("upload-unfinished"), "").expect("file should be writable");
    });
    let [first, _] = staged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&first));
    let files = files(replica.dir.path());
    assert_eq!(files.len(), 6, "{files:?}");
    for file in files {
        let mode = file
            .metadata()
            .expect("file should exist")
            .permissions()
            .mode();
        assert_eq!(mode & 0o077, 0, "{}", file.display());
    }
}

#[test]
fn empty_database_matches_the_one_that_sqlite_creates() {
    let dir = tempfile::tempdir().unwrap();
    let file = Connection::open(dir.path().join("empty.sqlite")).unwrap();
    file.execute_batch("PRAGMA journal_mode = WAL").unwrap();
    assert_eq!(Page::read(&file, 1), Ok(Some(Page::of_empty_database())));
}

#[test]
fn unknown_commands_do_not_decode() {
    let encoding = Machine::COMMAND_ENCODING;
    let valid = (encoding.encode)(&Action::Delete("a".into()).into()).unwrap();
    let other_format = [&[valid[0] + 1], &valid[1..]].concat();
    let other_action = vec![valid[0], 99, 0];
    for bytes in [Vec::new(), other_format, other_action] {
        assert!((encoding.decode)(&Bytes::from(bytes)).is_err());
    }
}

/// A replica stops if its digest differs, so a change of this value would break rolling upgrades.
#[test]
fn digest_is_stable() {
    let mut replica = TestReplica::new();
    assert!(replica.apply(&Action::Create("other".into(), Default::default())));
    assert_eq!(replica.machine.digest(), Some(17_410_934_527_264_408_144));
}
