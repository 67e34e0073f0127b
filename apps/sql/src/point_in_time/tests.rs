//! Tests archived snapshots from which a database cannot be replayed.

use std::error::Error;
use std::io::{self, Read};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use apps_common::{Restorable, RestoreOptions, propose_options};
use littleraft::Context;
use littleraft::raw::{Encoding, InMemory, RawStateMachine};
use littleraft_archive::{Archive, Archiver, RecoveryTarget, Settings};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::ArchivedDatabase;
use crate::files::new_file::NewFile;
use crate::files::view::View;
use crate::fixtures::{TestReplica, options_in, parse};
use crate::state::catalog::{DEFAULT, NewSettings};
use crate::state::command::{Action, Command};
use crate::state::machine::Machine;
use crate::state::snapshot::{Inventory, Snapshot};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A state machine that pauses each snapshot after writing the catalog and before writing the
/// files. A paused snapshot passes a channel sender to the test, and resumes when the test drops
/// that sender.
struct PausingMachine {
    files: Arc<Mutex<TestReplica>>,
    paused: mpsc::Sender<mpsc::Sender<()>>,
    /// The snapshot of the initial state is not paused.
    has_initial_state: bool,
}

impl RawStateMachine for PausingMachine {
    type Kind = InMemory;
    type Command = Command;
    type Response = bool;
    type Snapshot = Snapshot;

    const COMMAND_ENCODING: Encoding<Command> = Command::ENCODING;

    fn apply(&mut self, command: Command, context: &Context) -> io::Result<bool> {
        let mut files = self.files.lock();
        files.index = context.index - 1;
        Ok(files.apply_command(command))
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        let mut snapshot = self.files.lock().machine.snapshot()?;
        if !self.has_initial_state {
            return Ok(snapshot);
        }
        let waiting = self.paused.clone();
        snapshot.inventory = Box::new(move || {
            let (resume, resumed) = mpsc::channel();
            drop(waiting.send(resume));
            resumed.recv().expect_err("sender should only be dropped");
            Inventory::new()
        });
        Ok(snapshot)
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        assert!(
            !self.has_initial_state,
            "only the initial state is restored"
        );
        self.has_initial_state = true;
        Ok(())
    }
}

impl Restorable for PausingMachine {
    const CLUSTER_NAME: &str = Machine::CLUSTER_NAME;

    fn create(_: &std::path::Path) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A single-replica cluster that always has one paused snapshot.
struct TestCluster {
    resume: Option<mpsc::Sender<()>>,
    waiting: mpsc::Receiver<mpsc::Sender<()>>,
    archiver: Option<Archiver<PausingMachine>>,
    archive: Archive,
    replica: littleraft::Replica<PausingMachine>,
    files: Arc<Mutex<TestReplica>>,
    dir: TempDir,
}

impl TestCluster {
    /// Creates a cluster whose default database has the row `old`, and pauses the first snapshot.
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("temp dir should be created");
        let files = Arc::new(Mutex::new(TestReplica::new()));
        let (sender, waiting) = mpsc::channel();
        let shared = Arc::clone(&files);
        let factory = move || PausingMachine {
            files: Arc::clone(&shared),
            paused: sender.clone(),
            has_initial_state: false,
        };
        let started = options_in(&dir.path().join("data")).start(
            Machine::CLUSTER_NAME,
            Default::default(),
            |builder| builder.start(factory),
        );
        let archive = Archive::open(&format!("{}/archive", dir.path().display()));
        let mut cluster = Self {
            resume: None,
            waiting,
            archiver: None,
            archive: archive.expect("archive should open"),
            replica: started.expect("replica should start").0,
            files,
            dir,
        };
        cluster.write("CREATE TABLE t AS SELECT 'old' AS x");
        let settings = Settings {
            max_lag: Duration::from_millis(20),
            snapshot_interval: Duration::ZERO,
            ..Settings::default()
        };
        cluster.archiver = Some(cluster.archive.write(&cluster.replica, settings).unwrap());
        cluster.finish_snapshot();
        cluster
    }

    /// Resumes the paused snapshot and waits for the next snapshot, which starts only after the
    /// resumed snapshot has been archived.
    fn finish_snapshot(&mut self) {
        self.resume = None;
        self.resume = Some(
            self.waiting
                .recv_timeout(TIMEOUT)
                .expect("next snapshot should start"),
        );
    }

    fn apply(&self, action: Action) {
        let command = Command::from(action);
        let proposed = self.replica.propose_with(command, propose_options());
        assert!(proposed.wait().expect("proposal should commit").response);
    }

    fn write(&self, sql: &str) {
        let action = self.files.lock().write_to(DEFAULT, sql);
        self.apply(action);
    }

    fn row(&self, name: &str) -> Result<String, String> {
        self.try_row(name).map_err(|error| error.to_string())
    }

    fn try_row(&self, name: &str) -> Result<String, Box<dyn Error>> {
        let database =
            ArchivedDatabase::fetch(&self.archive, name, RecoveryTarget::Newest, self.dir.path())?;
        let file = rusqlite::Connection::open(database.file.path())?;
        Ok(file.query_row("SELECT x FROM t", [], |row| row.get(0))?)
    }

    fn restore_all(&self, flags: &[&str]) -> Result<(), String> {
        let dir = self.dir.path().display();
        let url = format!("{dir}/archive");
        let data_dir = format!("--data-dir={dir}/new");
        let options: RestoreOptions = parse(&[&[url.as_str(), &data_dir], flags].concat());
        options.run::<Machine>().map_err(|error| error.to_string())
    }
}

#[test]
fn fork_during_every_snapshot_is_restorable() {
    let mut cluster = TestCluster::new();
    let mut expected = "old".to_owned();
    for name in ["first", "second", "third"] {
        let settings = NewSettings::default();
        cluster.apply(Action::Fork(DEFAULT.into(), name.into(), settings));
        cluster.write(&format!("UPDATE t SET x = '{name}'"));
        cluster.finish_snapshot();
        assert_eq!(cluster.row(name), Ok(expected));
        expected = name.to_owned();
    }
    assert_eq!(cluster.row(DEFAULT), Ok(expected));
    assert_eq!(cluster.restore_all(&[]), Ok(()));
}

#[test]
fn omitted_database_is_replayed_from_the_previous_snapshot() {
    let mut cluster = TestCluster::new();
    cluster.finish_snapshot();
    cluster.write("UPDATE t SET x = 'new'");
    let stored = cluster.files.lock().database(DEFAULT).stored();
    stored.mark_corrupt("injected corruption");
    cluster.finish_snapshot();
    assert_eq!(cluster.row(DEFAULT).as_deref(), Ok("new"));
}

#[test]
fn corrupt_database_is_rejected_until_the_next_snapshot() {
    let mut cluster = TestCluster::new();
    cluster.apply(Action::Create("other".into(), NewSettings::default()));
    let write = cluster
        .files
        .lock()
        .write_to("other", "CREATE TABLE t AS SELECT 'other' AS x");
    cluster.apply(write);
    let database = cluster.files.lock().database(DEFAULT);
    let mut copy = Vec::new();
    let view = database.open().and_then(View::open).unwrap();
    view.write_to(&mut copy).unwrap();
    let stored = database.stored();
    stored.mark_corrupt("checksum mismatch");
    cluster.finish_snapshot();
    let errors = [
        cluster
            .row(DEFAULT)
            .expect_err("database should be corrupt"),
        cluster
            .restore_all(&[])
            .expect_err("database should be corrupt"),
    ];
    for text in errors {
        assert!(text.contains("`default` is corrupt"), "{text}");
        assert!(text.contains("after the next snapshot"), "{text}");
    }
    assert_eq!(cluster.row("other").as_deref(), Ok("other"));
    assert_eq!(cluster.restore_all(&["--allow-corruption"]), Ok(()));
    let copy = NewFile::receive(cluster.dir.path(), &mut &copy[..]).unwrap();
    database.install(copy).unwrap();
    cluster.finish_snapshot();
    assert_eq!(cluster.row(DEFAULT).as_deref(), Ok("old"));
}
