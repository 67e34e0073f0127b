//! All replicas have the changes that a client makes at one of them.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use little_raft::state_machine::LibraryState;
use little_raft::{Bytes, Entry, Position, Snapshot, StateMachine};
use rusqlite::Connection;
use rusqlite::types::Value;
use tempfile::TempDir;

use crate::files::directory::database;
use crate::files::frames::Frames;
use crate::files::pages::{PAGE_BYTES, Page, PagesError, checksum_with};
use crate::state::machine::{Command, Machine, Outcome};
use crate::state::staged::Progress;
use crate::statements::change::{Change, begin, take};
use crate::statements::client;

/// A replica's machine, with its directory.
struct Replica {
    machine: Machine,
    dir: TempDir,
    index: u64,
}

impl Replica {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let machine = Machine::open(dir.path(), 0).expect("a database");
        Self {
            machine,
            dir,
            index: 0,
        }
    }

    fn apply(&mut self, command: &Command) -> bool {
        self.apply_bytes(command.to_bytes())
    }

    fn apply_bytes(&mut self, command: Vec<u8>) -> bool {
        self.index += 1;
        let position = Position::new(self.index, 1);
        let bytes = Bytes::from(command);
        let is_made = self.machine.apply(Entry::new(position, 0, &bytes)) == Outcome::Made;
        let committed = self.machine.commit(position, &LibraryState::default());
        committed.expect("it is written");
        is_made
    }

    fn client(&self) -> Connection {
        let opened = client::open(&database(self.dir.path()));
        opened.expect("it opens").0
    }

    /// Carries out statements in a transaction here, and returns what it has changed.
    fn write(&self, statements: &str) -> Change {
        let change = self.take(statements, &self.machine.frames());
        change.expect(statements).expect("something has changed")
    }

    fn take(&self, statements: &str, frames: &Frames) -> Result<Option<Change>, PagesError> {
        let client = self.client();
        let pages = begin(&client).expect("nobody else writes");
        client.execute_batch(statements).expect(statements);
        take(&client, frames, pages)
    }

    /// Stops the replica, has something done with its directory, and starts it again at the beginning of its log.
    fn restart(self, meanwhile: impl FnOnce(&Path)) -> Self {
        let Self { machine, dir, .. } = self;
        drop(machine);
        meanwhile(dir.path());
        let machine = Machine::open(dir.path(), 0).expect("it opens again");
        Self {
            machine,
            dir,
            index: 0,
        }
    }

    fn dump(&self) -> Vec<String> {
        let state = dump(&self.client());
        let client = self.client();
        let check = client.query_row("PRAGMA integrity_check", [], |row| row.get(0));
        assert_eq!(check, Ok("ok".to_owned()));
        state
    }
}

fn small(change: Change) -> Command {
    Command::Change {
        base: change.base,
        checksum: change.checksum,
        staged: Progress::default(),
        pages: change.pages,
    }
}

/// Returns all rows of all tables.
pub fn dump(connection: &Connection) -> Vec<String> {
    let rows = |sql: &str| -> Vec<Vec<Value>> {
        let mut select = connection.prepare(sql).expect(sql);
        let columns = select.column_count();
        let rows = select.query_map([], |row| (0..columns).map(|at| row.get(at)).collect());
        rows.expect(sql).map(|row| row.expect(sql)).collect()
    };
    let tables = rows("SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name");
    let dump = tables.iter().map(|table| {
        let Value::Text(name) = &table[0] else {
            panic!("a name is a text")
        };
        format!("{name}: {:?}", rows(&format!("SELECT * FROM \"{name}\"")))
    });
    dump.collect()
}

/// They use what stores its data in SQLite's own ways: triggers, texts to search in, and shapes.
const TRANSACTIONS: &[&str] = &[
    "CREATE TABLE a (id INTEGER PRIMARY KEY, x TEXT, y BLOB)",
    "INSERT INTO a (x) VALUES ('one'), ('two')",
    "CREATE TABLE b (k TEXT UNIQUE); CREATE TRIGGER t AFTER INSERT ON a BEGIN INSERT INTO b VALUES (new.x || new.id); END",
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
    "SAVEPOINT s; INSERT INTO a (x) SELECT text FROM f; ROLLBACK TO s; RELEASE s; PRAGMA user_version = 7",
    "CREATE INDEX i ON a (x); INSERT INTO a (x) SELECT text FROM f",
    "DROP TABLE a",
];

#[test]
fn all_replicas_have_what_a_transaction_has_changed() {
    let (mut here, mut there) = (Replica::new(), Replica::new());
    let plain = Connection::open_in_memory().expect("there is memory");
    for statements in TRANSACTIONS {
        plain.execute_batch(statements).expect(statements);
        // A transaction that is taken back leaves pages in the write-ahead log.
        here.write(
            "CREATE TABLE junk AS SELECT * FROM sqlite_schema; CREATE INDEX k ON junk (sql)",
        );
        let change = small(here.write(statements));
        assert!(here.apply(&change) && there.apply(&change), "{statements}");
        let expected = dump(&plain);
        assert_eq!(here.dump(), expected, "{statements}");
        assert_eq!(there.dump(), expected, "{statements}");
    }
    assert_eq!(here.machine.digest(), there.machine.digest());
}

#[test]
fn no_change_is_missed_when_the_log_begins_anew() {
    let mut replica = Replica::new();
    let tables = "CREATE TABLE a (x UNIQUE); CREATE TABLE b (x REFERENCES a (x) DEFERRABLE INITIALLY DEFERRED)";
    assert!(replica.apply(&small(replica.write(tables))));
    // All is in the database now, so the next transaction begins a new log. It is refused, and the one after it begins that log again.
    let checkpoint = "PRAGMA wal_checkpoint";
    let busy = replica.client().query_row(checkpoint, [], |row| row.get(0));
    assert_eq!(busy, Ok(0));
    let refused = replica.take("INSERT INTO b VALUES (1)", &replica.machine.frames());
    assert!(refused.is_err(), "{refused:?}");
    assert!(replica.apply(&small(replica.write("INSERT INTO a VALUES (1)"))));
    assert!(replica.dump()[0].contains("Integer(1)"));
}

#[test]
fn no_change_is_missed_in_a_log_of_many_pages() {
    let mut replica = Replica::new();
    // SQLite's index has room for 4,096 pages in each of its blocks.
    let fill = "CREATE TABLE a (x);
         WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000) INSERT INTO a SELECT zeroblob(3000) FROM n";
    assert!(replica.apply(&small(replica.write(fill))));
    assert!(replica.apply(&small(replica.write("UPDATE a SET x = x'01'"))));
    let counted = "SELECT count(*), sum(x = x'01') FROM a";
    let counted = replica
        .client()
        .query_row(counted, [], |row| Ok((row.get(0)?, row.get(1)?)));
    assert_eq!(counted, Ok((5_000, 5_000)));
}

#[test]
fn no_change_is_missed_after_another_program_has_opened_the_file() {
    let mut replica = Replica::new();
    let create = small(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&create));
    let mut replica = replica.restart(|directory| {
        let other = Connection::open(database(directory)).expect("it is a file of SQLite");
        assert_eq!(dump(&other), ["a: []"]);
    });
    // It hears of its whole log again.
    assert!(replica.apply(&create));
    assert!(replica.apply(&small(replica.write("INSERT INTO a VALUES (1)"))));
    assert!(replica.dump()[0].contains("Integer(1)"));
}

#[test]
fn a_transaction_whose_changes_cannot_be_found_is_not_taken_for_an_empty_one() {
    let (mut replica, other) = (Replica::new(), Replica::new());
    assert!(replica.apply(&small(
        replica.write("CREATE TABLE a (x); INSERT INTO a VALUES (1)")
    )));
    let missed = replica.take("UPDATE a SET x = 2", &other.machine.frames());
    assert!(missed.is_err(), "{missed:?}");
    let empty = replica.take("UPDATE a SET x = x", &replica.machine.frames());
    assert_eq!(empty.expect("it can be committed"), None);
}

#[test]
fn of_two_changes_to_the_same_state_one_is_made() {
    let mut replica = Replica::new();
    let create = small(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&create));
    let [one, other] = [1, 2].map(|x| small(replica.write(&format!("INSERT INTO a VALUES ({x})"))));
    assert!(replica.apply(&one));
    assert!(!replica.apply(&other));
    // It also counts once if it comes again.
    assert!(!replica.apply(&one));
    assert!(replica.dump()[0].contains("Integer(1)"));
}

#[test]
fn a_replica_never_waits_for_a_client() {
    let mut replica = Replica::new();
    let change = small(replica.write("CREATE TABLE a (x)"));
    let client = std::sync::Arc::new(std::sync::Mutex::new(replica.client()));
    let runtime = tokio::runtime::Runtime::new().expect("it starts");
    let turn = runtime
        .block_on(replica.machine.turns().wait())
        .expect("it is free");
    let interrupt;
    {
        let client = client.lock().expect("nobody panics");
        client
            .execute_batch("BEGIN IMMEDIATE; CREATE TABLE b (x)")
            .expect("it writes");
        interrupt = client.get_interrupt_handle();
    }
    turn.begins(&client, interrupt);
    assert!(replica.apply(&change));
    assert!(client.lock().expect("nobody panics").is_autocommit());
}

#[test]
fn who_has_lost_its_turn_at_the_end_proposes_nothing() {
    let mut replica = Replica::new();
    let change = small(replica.write("CREATE TABLE a (x)"));
    let client = std::sync::Arc::new(std::sync::Mutex::new(replica.client()));
    let runtime = tokio::runtime::Runtime::new().expect("it starts");
    let turn = runtime
        .block_on(replica.machine.turns().wait())
        .expect("it is free");
    std::thread::scope(|scope| {
        let writes = client.lock().expect("nobody panics");
        writes.execute_batch("BEGIN IMMEDIATE").expect("it writes");
        turn.begins(&client, writes.get_interrupt_handle());
        let applied = scope.spawn(|| replica.apply(&change));
        let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
        let ended = writes.query_row(endless, [], |row| row.get::<_, i64>(0));
        assert!(ended.is_err(), "the replica has ended it");
        // To wait now until the change is applied would take for ever, because the replica waits for this connection.
        assert!(!turn.has_written());
        drop(writes);
        assert!(applied.join().expect("nobody panics"));
    });
}

#[test]
fn a_snapshot_and_a_restart_keep_all_data() {
    let (mut here, mut there) = (Replica::new(), Replica::new());
    let first = small(here.write("CREATE TABLE a (x); INSERT INTO a VALUES (5)"));
    here.apply(&first);
    let Command::Change {
        base,
        checksum,
        pages,
        ..
    } = small(here.write("INSERT INTO a VALUES (6)"))
    else {
        panic!("it is a change")
    };
    // The half of a large change is there, too.
    let (name, number) = (7, pages.len() as u32);
    here.apply(&Command::Stage(
        Progress {
            change: name,
            pages: 0,
        },
        pages,
    ));
    let mut snapshot = Vec::new();
    let mut view = here.machine.snapshot().expect("a view");
    let staged = Progress {
        change: name,
        pages: number,
    };
    let last = Command::Change {
        base,
        checksum,
        staged,
        pages: Vec::new(),
    };
    assert!(here.apply(&last));
    view.write_to(&mut snapshot).expect("it is written");

    let restored = there.machine.restore(&mut snapshot.as_slice());
    restored.expect("it is read");
    there.index = here.index - 1;
    assert_ne!(here.dump(), there.dump(), "the view is older");
    assert!(there.apply(&last));
    assert_eq!(here.dump(), there.dump());

    // It restarts at the beginning of its log, and hears of everything again.
    let before = here.dump();
    here.machine = Machine::open(here.dir.path(), 0).expect("it opens again");
    assert_eq!(here.dump(), before);
    here.index = 0;
    assert!(here.apply(&first));
    assert_eq!(here.dump(), before, "the database is ahead of the log");
}

#[test]
fn a_damaged_snapshot_changes_nothing() {
    let (mut here, mut there) = (Replica::new(), Replica::new());
    let change = small(here.write("CREATE TABLE a (x); INSERT INTO a VALUES (5)"));
    here.apply(&change);
    let mut snapshot = Vec::new();
    let mut view = here.machine.snapshot().expect("a view");
    view.write_to(&mut snapshot).expect("it is written");
    let last = snapshot.len() - 1;
    snapshot[last] ^= 1;
    assert!(there.machine.restore(&mut snapshot.as_slice()).is_err());
    assert_eq!(there.dump(), Replica::new().dump());
}

#[test]
fn a_database_without_its_position_is_refused() {
    let mut replica = Replica::new();
    let change = small(replica.write("CREATE TABLE a (x)"));
    replica.apply(&change);
    fs::remove_file(replica.dir.path().join("position")).expect("it is there");
    let opened = Machine::open(replica.dir.path(), 0).map(drop);
    let error = opened.expect_err("it has lost its place in the log");
    assert!(
        error.to_string().contains("replace this replica"),
        "{error}"
    );
}

/// Returns commands that differ from a right change in one thing each.
fn invalid_commands(replica: &Replica, right: &Change) -> Vec<Command> {
    let page = |number, bytes| Page {
        number,
        content: vec![7; bytes].into(),
    };
    let first = |offset: usize, byte| {
        let mut content = right.pages[0].content.to_vec();
        content[offset] = byte;
        Page {
            number: 1,
            content: content.into(),
        }
    };
    let mut commands = Vec::new();
    let mut wrong = vec![page(1, 10), page(2, 0), page(2, PAGE_BYTES + 1)];
    wrong.extend([0, 1, 99, u32::MAX].map(|number| page(number, PAGE_BYTES)));
    // The magic, page size, versions, fractions, count, schema format, auto_vacuum, encoding and stamp.
    wrong.extend([0, 16, 18, 19, 21, 28, 31, 47, 55, 59, 72].map(|offset| first(offset, 255)));
    wrong.extend([first(31, 0), first(31, 1)]);
    for page in wrong {
        let mut change = right.clone();
        change.pages.retain(|it| it.number != page.number);
        change.pages.push(page.clone());
        // The checksum fits wherever it can, so that it isn't the reason for the refusal.
        if page.content.len() == PAGE_BYTES {
            let pages = change.pages.iter().cloned().map(Ok);
            change.checksum = checksum_with(&replica.client(), pages).expect("it is read");
        }
        commands.push(small(change));
    }
    let checksum = right.checksum ^ 1;
    commands.push(small(Change {
        checksum,
        ..right.clone()
    }));
    let stage = |change, pages| Command::Stage(Progress { change, pages: 0 }, pages);
    commands.extend([
        stage(0, right.pages.clone()),
        stage(1, vec![]),
        stage(1, vec![page(2, 5)]),
    ]);
    commands
}

#[test]
fn an_invalid_command_is_refused_also_after_a_restart() {
    let mut replica = Replica::new();
    let create = small(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&create));
    let right = replica.write("CREATE TABLE b (x); INSERT INTO a VALUES (1)");
    let invalid = invalid_commands(&replica, &right);
    let hear_the_rest = |replica: &mut Replica| {
        let digest = replica.machine.digest();
        for (number, command) in invalid.iter().enumerate() {
            assert!(!replica.apply(command), "command {number}");
        }
        assert!(!replica.apply_bytes(vec![255; 3]));
        assert_eq!(replica.machine.digest(), digest);
        assert!(replica.apply(&small(right.clone())));
        assert_eq!(replica.dump(), ["a: [[Integer(1)]]", "b: []"]);
    };
    hear_the_rest(&mut replica);
    let mut replica = replica.restart(|_| {});
    assert!(replica.apply(&create));
    hear_the_rest(&mut replica);
}

#[test]
fn pages_that_sqlite_cannot_parse_stop_no_replica() {
    let mut replica = Replica::new();
    let right = replica.write("CREATE TABLE a (x)");
    let mut garbage = right.clone();
    let mut first = garbage.pages[0].content.to_vec();
    first[100..].fill(7);
    garbage.pages[0].content = first.into();
    let pages = garbage.pages.iter().cloned().map(Ok);
    garbage.checksum = checksum_with(&replica.client(), pages).expect("it is read");
    let garbage = small(garbage);
    assert!(replica.apply(&garbage));

    let mut replica = replica.restart(|_| {});
    assert!(replica.apply(&garbage));
    assert!(replica.machine.snapshot().is_ok());
    // A backup can take their place.
    assert!(replica.apply(&small(Change { base: 1, ..right })));
    assert_eq!(replica.dump(), ["a: []"]);
}

#[test]
fn a_replica_with_a_damaged_file_stops_instead_of_refusing() {
    let mut replica = Replica::new();
    assert!(replica.apply(&small(replica.write("CREATE TABLE a (x)"))));
    let other = Connection::open(database(replica.dir.path())).expect("it is a file of SQLite");
    other
        .execute_batch("INSERT INTO a VALUES (1)")
        .expect("it writes");
    // The others refuse a change that builds on the damage. So this replica must not acknowledge it.
    let change = small(replica.write("INSERT INTO a VALUES (2)"));
    assert!(catch_unwind(AssertUnwindSafe(|| replica.apply(&change))).is_err());
    drop(replica.machine);
    let opened = Machine::open(replica.dir.path(), 0).map(drop);
    let error = opened.expect_err("it is damaged").to_string();
    assert!(error.contains("no longer the same"), "{error}");
}

#[test]
fn a_replica_with_damaged_staged_pages_stops_instead_of_refusing() {
    let mut replica = Replica::new();
    let change = replica.write("CREATE TABLE a (x)");
    let progress = |pages| Progress { change: 1, pages };
    let last = Command::Change {
        base: change.base,
        checksum: change.checksum,
        staged: progress(change.pages.len() as u32),
        pages: Vec::new(),
    };
    assert!(replica.apply(&Command::Stage(progress(0), change.pages)));
    let path = replica.dir.path().join("staged-0000000000000001");
    let mut bytes = fs::read(&path).expect("it is there");
    bytes[5_000] ^= 1;
    fs::write(path, bytes).expect("it is written");
    assert!(catch_unwind(AssertUnwindSafe(|| replica.apply(&last))).is_err());
}

#[test]
fn only_the_owner_can_read_the_files() {
    let files = |directory: &Path| {
        let files = fs::read_dir(directory).expect("it is there");
        Vec::from_iter(files.map(|file| file.expect("it is there").path()))
    };
    let stage_and_check = |replica: &mut Replica| {
        let pages = replica.write("CREATE TABLE a (x)").pages;
        assert!(replica.apply(&Command::Stage(
            Progress {
                change: 1,
                pages: 0
            },
            pages
        )));
        let files = files(replica.dir.path());
        assert_eq!(files.len(), 5, "{files:?}");
        for file in files {
            let mode = file.metadata().expect("it is there").permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{}", file.display());
        }
    };
    let mut replica = Replica::new();
    stage_and_check(&mut replica);
    stage_and_check(&mut replica.restart(|directory| {
        fs::write(directory.join("upload-unfinished"), "").expect("it is written");
        for file in files(directory) {
            fs::set_permissions(file, Permissions::from_mode(0o644)).expect("it is ours");
        }
    }));
}
