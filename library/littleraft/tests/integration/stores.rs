//! State machines on existing databases: transactions per command, syncs, imports and views.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use littleraft::cluster::{MemberChange, MemoryCluster};
use littleraft::config::Options;
use littleraft::error::{ProposeError, StartError, StopReason};
use littleraft::raw::{self, Durable, DurableStateMachine, Encoding, LibraryState, LogId};
use littleraft::request::ProposeOptions;
use littleraft::{Builder, Context, Replica, testing};
use littleraft_tools::restore::{Restoration, restore_cluster};
use serde::{Deserialize, Serialize};

use crate::common::{
    Dir, Journal, await_start, outcome, response, stop, test_builder, timing, until,
};

/// Makes `commit` fail, which is equivalent to a crash after the command's own transaction.
const CRASH: u64 = 1_000_000;
const FATAL: u64 = 2_000_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    total: u64,
    applied: u64,
    position: LogId,
    library: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    /// Stores each command with its index, and declares that.
    PerCommand,
    /// Stores the index of each command in place of the position of the last commit.
    Undeclared,
    /// Writes to its file only in `sync`.
    Buffered,
    NeverSyncs,
}

/// A counter in a file. Readers keep the `Arc` of a committed record as their view.
#[derive(Debug)]
struct Store {
    file: std::path::PathBuf,
    mode: Mode,
    current: Record,
    stored: Arc<Record>,
    crashes: bool,
    is_corrupt: AtomicBool,
}

impl PartialEq for Store {
    fn eq(&self, other: &Self) -> bool {
        self.current.total == other.current.total
    }
}

impl Store {
    fn open(dir: &Path, mode: Mode) -> io::Result<Self> {
        let file = dir.join("record");
        let current = match fs::read(&file) {
            Ok(bytes) => (Encoding::MESSAGE_PACK.decode)(&bytes.into())?,
            Err(_) => Record::default(),
        };
        let (stored, is_corrupt) = (Arc::new(current.clone()), AtomicBool::new(false));
        Ok(Self {
            file,
            mode,
            current,
            stored,
            crashes: false,
            is_corrupt,
        })
    }

    fn write(&mut self) -> io::Result<()> {
        self.stored = Arc::new(self.current.clone());
        fs::write(&self.file, (Encoding::MESSAGE_PACK.encode)(&self.current)?)
    }

    fn view(&self) -> io::Result<Arc<Record>> {
        let is_intact = !self.is_corrupt.load(Ordering::SeqCst);
        Ok(is_intact
            .then(|| self.stored.clone())
            .ok_or(ErrorKind::InvalidData)?)
    }
}

impl raw::RawStateMachine for Store {
    type Kind = Durable;
    type Command = u64;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<u64> = Encoding::MESSAGE_PACK;
    const RESPONSE_ENCODING: Option<Encoding<u64>> = Some(Encoding::MESSAGE_PACK);

    fn apply(&mut self, add: u64, context: &Context) -> io::Result<u64> {
        if add == FATAL {
            return Err(raw::fatal("fsync failed"));
        }
        self.crashes |= add == CRASH;
        (self.current.total, self.current.applied) = (self.current.total + add, context.index);
        if self.mode == Mode::Undeclared {
            self.current.position = LogId::new(context.index, context.term);
        }
        if matches!(self.mode, Mode::PerCommand | Mode::Undeclared) {
            self.write()?;
        }
        Ok(self.current.total)
    }

    fn digest(&self) -> Option<u64> {
        Some(self.current.total)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.current.total.to_le_bytes().into())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut total = [0; 8];
        snapshot.read_exact(&mut total)?;
        (self.current.total, self.current.applied) = (u64::from_le_bytes(total), 0);
        if self.mode == Mode::PerCommand {
            self.write()?;
        }
        Ok(())
    }
}

impl DurableStateMachine for Store {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        if self.crashes {
            return Err(io::Error::other("crash"));
        }
        (self.current.position, self.current.library) = (position, library.0.to_vec());
        match self.mode {
            Mode::PerCommand | Mode::Undeclared => self.write(),
            Mode::Buffered | Mode::NeverSyncs => Ok(()),
        }
    }

    fn last_persisted(&self) -> (LogId, LibraryState) {
        (
            self.stored.position,
            LibraryState(self.stored.library.clone().into()),
        )
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.mode == Mode::Buffered {
            self.write()
        } else {
            Ok(())
        }
    }

    fn applied_index(&self) -> Option<u64> {
        (self.mode == Mode::PerCommand).then_some(self.current.applied)
    }
}

struct Hosts(Dir, MemoryCluster);

impl Hosts {
    fn new() -> Self {
        Self(Dir::new("stores"), MemoryCluster::new())
    }

    fn builder<M: raw::RawStateMachine>(&self, id: u64) -> Builder<M> {
        let builder = test_builder(id).data_dir(self.0.0.join(id.to_string()));
        let builder = builder.cluster(self.1.link(id)).timing(timing());
        match id {
            1 => builder.members([(1, 1)]),
            _ => builder.address(id).join([1]),
        }
    }

    /// Creates a store whose index is from the application's previous log.
    fn fill(&self, id: u64, mode: Mode) {
        let dir = self.0.0.join(format!("{id}/state"));
        fs::create_dir_all(&dir).unwrap();
        let mut store = Store::open(&dir, mode).unwrap();
        (store.current.total, store.current.applied) = (100, 50);
        store.write().unwrap();
    }

    fn idle(&self, id: u64) -> Builder<Store> {
        let builder = test_builder(id).data_dir(self.0.0.join(id.to_string()));
        builder.cluster(self.1.link(id)).timing(timing()).idle(id)
    }

    /// Starts three voters with an imported total of 100.
    fn imported(&self) -> [Replica<Store>; 3] {
        self.fill(1, Mode::PerCommand);
        [1, 2, 3].map(|id| {
            let replica = start(self.builder(id).import(), Mode::PerCommand).unwrap();
            until("the promotion", || replica.status().is_voter.then_some(()));
            replica
        })
    }
}

/// Opens a store whose `commit` fails.
fn crashing(dir: &Path) -> io::Result<Store> {
    let store = Store::open(dir, Mode::PerCommand)?;
    Ok(Store {
        crashes: true,
        ..store
    })
}

fn start(builder: Builder<Store>, mode: Mode) -> Result<Replica<Store>, StartError> {
    builder
        .start_durable(move |dir| Store::open(dir, mode))
        .and_then(await_start)
}

fn total(replica: &Replica<Store>) -> u64 {
    until("a read", || {
        outcome(replica.read(|store| store.current.total)).ok()
    })
}

#[test]
fn command_that_the_store_has_committed_is_not_applied_again() {
    let hosts = Hosts::new();
    let replica = start(hosts.builder(1), Mode::PerCommand).unwrap();
    let mut session = outcome(replica.register_session()).unwrap();
    let options = ProposeOptions::new().request_id(session.next_request_id());
    assert!(outcome(replica.propose_with(CRASH, options)).is_err());
    stop([replica]);

    let replica = start(hosts.builder(1), Mode::PerCommand).unwrap();
    assert_eq!(total(&replica), CRASH);
    let retried = response(replica.propose_with(CRASH, options));
    assert_eq!(retried, Err(ProposeError::ResponseDiscarded { number: 1 }));
    let options = ProposeOptions::new().request_id(session.next_request_id());
    assert_eq!(response(replica.propose_with(1, options)), Ok(CRASH + 1));
}

#[test]
fn undeclared_index_is_rejected() {
    let hosts = Hosts::new();
    let replica = start(hosts.builder(1), Mode::Undeclared).unwrap();
    assert_eq!(outcome(replica.propose(1)), Ok(1));
    assert!(outcome(replica.propose(CRASH)).is_err());
    stop([replica]);
    let error = start(hosts.builder(1), Mode::Undeclared).unwrap_err();
    assert!(error.to_string().contains("`applied_index`"), "{error}");
}

#[test]
fn fatal_error_stops_the_replica() {
    let hosts = Hosts::new();
    let replica = start(hosts.builder(1), Mode::PerCommand).unwrap();
    drop(replica.propose(FATAL));
    let reason = until("the stop", || replica.status().stopped);
    assert_eq!(reason, StopReason::Machine("fsync failed".into()));
}

#[test]
fn store_is_synced_so_that_the_log_can_be_compacted() {
    let hosts = Hosts::new();
    let builder = hosts
        .builder(1)
        .options(|it| it.retained_entries = Some(10));
    let replica = start(builder, Mode::Buffered).unwrap();
    until("a compaction", || {
        outcome(replica.propose(1)).unwrap();
        outcome(replica.export_entries(1, 1)).err()
    });
}

#[test]
fn store_that_never_syncs_is_reported() {
    let hosts = Hosts::new();
    let replica = start(hosts.builder(1), Mode::NeverSyncs).unwrap();
    let error = until("the report", || {
        let proposals = Vec::from_iter((0..10_000).map(|_| replica.propose(1)));
        proposals.into_iter().for_each(|it| drop(outcome(it)));
        replica.status().snapshot_error
    });
    assert!(error.contains("DurableStateMachine::sync"), "{error}");
}

#[test]
fn existing_data_is_rejected_unless_it_is_imported() {
    for mode in [Mode::PerCommand, Mode::Buffered] {
        let hosts = Hosts::new();
        [1, 3].into_iter().for_each(|id| hosts.fill(id, mode));
        let rejected = start(hosts.builder(1), mode);
        assert!(
            matches!(rejected, Err(StartError::ExistingState)),
            "{rejected:?}"
        );

        let first = start(hosts.builder(1).import(), mode).unwrap();
        assert_eq!(outcome(first.propose(1)), Ok(101));
        stop([first]);
        let first = start(hosts.builder(1).import(), mode).unwrap();
        let second = start(hosts.builder(2).import(), mode).unwrap();
        assert_eq!([&first, &second].map(total), [101; 2]);
        let rejected = start(hosts.builder(3).import(), mode);
        assert!(
            matches!(rejected, Err(StartError::ExistingState)),
            "{rejected:?}"
        );
    }
}

#[test]
fn interrupted_import_of_an_idle_replica_is_repeated() {
    let hosts = Hosts::new();
    hosts.fill(1, Mode::PerCommand);
    let first = hosts.idle(1).import().start_durable(crashing).unwrap();
    let stale = outcome(first.read_stale(|store| store.current.total));
    assert_eq!(stale.map(|read| read.value), Ok(100));
    assert!(outcome(first.initialize()).is_err());
    stop([first]);

    let _first = start(hosts.idle(1).import(), Mode::PerCommand).unwrap();
    let second = start(hosts.builder(2), Mode::PerCommand).unwrap();
    assert_eq!(total(&second), 100);
}

#[test]
fn first_command_of_an_added_replica_has_a_known_outcome() {
    let hosts = Hosts::new();
    let open = |dir: &Path| Store::open(dir, Mode::PerCommand);
    let first = start(hosts.builder(1).import(), Mode::PerCommand).unwrap();
    for id in 2..6 {
        let added = hosts.idle(id).import().start_durable(open).unwrap();
        outcome(first.change_members(MemberChange::new().add_learner(id, id.to_string()))).unwrap();
        let added = await_start(added).unwrap();
        assert_eq!(outcome(added.propose(1)), Ok(id - 1));
    }
}

#[test]
fn wiped_importer_without_a_member_file_rejoins() {
    let hosts = Hosts::new();
    let [first, _second, _third] = hosts.imported();
    stop([first]);
    fs::remove_dir_all(hosts.0.0.join("1")).unwrap();
    fs::remove_file(hosts.0.0.join("1.member")).unwrap();

    let builder = hosts.builder(1).bootstrap(|it| it.wait_for_all = true);
    assert_eq!(
        total(&start(builder.import(), Mode::PerCommand).unwrap()),
        100
    );
}

#[test]
fn diverged_importer_rejoins_after_it_is_wiped() {
    let hosts = Hosts::new();
    stop(hosts.imported());
    let mut store = Store::open(&hosts.0.0.join("1/state"), Mode::PerCommand).unwrap();
    store.current.total = 7;
    store.write().unwrap();

    let [first, second, _third] = [1, 2, 3].map(|id| {
        let options = |it: &mut Options| it.digest_interval = Duration::from_millis(100);
        start(hosts.builder(id).options(options), Mode::PerCommand).unwrap()
    });
    let reason = until("the stop", || {
        outcome(second.propose(0)).ok()?;
        first.status().stopped
    });
    assert!(matches!(reason, StopReason::Diverged { .. }), "{reason}");
    stop([first]);
    fs::remove_dir_all(hosts.0.0.join("1")).unwrap();
    let first = start(hosts.builder(1), Mode::PerCommand).unwrap();
    until("the repair", || {
        let total = outcome(first.read(|store| store.current.total));
        (total == Ok(100)).then_some(())
    });
}

#[test]
fn index_in_a_restored_backup_is_rejected() {
    let hosts = Hosts::new();
    let restoration = Restoration::new(1, [(1, "1")], "backup");
    restore_cluster(hosts.0.0.join("1"), &restoration).unwrap();
    hosts.fill(1, Mode::PerCommand);
    let mut store = Store::open(&hosts.0.0.join("1/state"), Mode::PerCommand).unwrap();
    let (position, library) = restoration.machine_at();
    store.commit(position, &library).unwrap();
    let error = start(hosts.builder(1), Mode::PerCommand).unwrap_err();
    assert!(error.to_string().contains("reset it to zero"), "{error}");
}

#[test]
fn stored_commands_are_committed_and_visible_without_a_leader() {
    let hosts = Hosts::new();
    let [first, second, third] = hosts.imported();
    let index = outcome(second.propose_with(1, ProposeOptions::new()))
        .unwrap()
        .index;
    assert_eq!(total(&first), 101);
    drop(first.propose(CRASH));
    until("the crash", || first.status().stopped);
    stop([first, second, third]);

    let first = start(hosts.builder(1), Mode::PerCommand).unwrap();
    let stale = outcome(first.read_stale(|store| store.current.clone())).unwrap();
    assert!(stale.value.applied > index && stale.applied >= stale.value.applied);
    until("the replay", || {
        (first.status().applied >= stale.value.applied).then_some(())
    });
}

#[test]
fn restore_is_repeated_after_a_crash_before_the_commit() {
    let hosts = Hosts::new();
    hosts.fill(1, Mode::PerCommand);
    let first = start(hosts.builder(1).import(), Mode::PerCommand).unwrap();
    // A replica that joins could be promoted before it crashes, which would cost the quorum.
    let second = hosts.idle(2).start_durable(crashing).unwrap();
    outcome(first.change_members(MemberChange::new().add_learner(2, "2"))).unwrap();
    until("the crash", || second.status().stopped);
    stop([second]);
    assert_eq!(outcome(first.propose(1)), Ok(101));
    assert_eq!(total(&start(hosts.idle(2), Mode::PerCommand).unwrap()), 101);
}

#[test]
fn state_in_memory_is_imported_once() {
    let hosts = Hosts::new();
    let filled = |command: &'static str| {
        move || Journal {
            commands: vec![command.into()],
            ..Journal::default()
        }
    };
    let first = hosts.builder(1).import().start(filled("old")).unwrap();
    assert_eq!(outcome(first.propose("new".into())), Ok(2));
    stop([first]);
    let first = hosts.builder(1).import().start(filled("other")).unwrap();
    let second = hosts.builder(2).start(Journal::default).unwrap();
    for replica in [&first, &second] {
        let commands = until("a read", || {
            outcome(replica.read(|it| it.commands.clone())).ok()
        });
        assert_eq!(commands, ["old", "new"]);
    }
}

/// On Linux, `/dev/shm` is another file system, to which the state cannot be renamed.
#[test]
fn view_survives_a_repair_of_the_state_in_its_own_directory() {
    let (hosts, mode) = (Hosts::new(), Mode::PerCommand);
    let elsewhere = tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap();
    let state_dir = elsewhere.path().join("store");
    // An imported cluster has no complete log, so the repair installs a snapshot.
    hosts.fill(1, mode);
    let first = start(hosts.builder(1).import(), mode).unwrap();
    let second = start(hosts.builder(2).state_dir(&state_dir), mode).unwrap();
    until("the promotion", || second.status().is_voter.then_some(()));
    // A repair needs a majority of the other members.
    outcome(first.change_members(MemberChange::new().demote(2))).unwrap();
    assert_eq!(total(&second), 100);
    let view = outcome(second.read(Store::view)).unwrap().unwrap();

    // A report that the check does not confirm has no effect.
    second.report_corruption(|store| store.view().map(drop));
    outcome(second.read(|store| store.is_corrupt.store(true, Ordering::SeqCst))).unwrap();
    second.report_corruption(|store| store.view().map(drop));
    until("the repair", || {
        outcome(second.read(Store::view)).ok()?.ok()
    });
    until("a write", || outcome(first.propose(0)).ok());
    assert_eq!((view.total, total(&second)), (100, 100));
    assert!(state_dir.join("record").exists());
    until("the old state to be deleted", || {
        (fs::read_dir(elsewhere.path()).unwrap().count() == 1).then_some(())
    });
    stop([first, second]);
}

#[test]
fn conformance_check_commits_and_reopens_a_store() {
    let check = |mode| {
        let dir = Dir::new("stores-conformance");
        testing::durable_state_machine(&dir.0, |dir| Store::open(dir, mode), [1, 2, 3])
    };
    assert_eq!(
        [Mode::PerCommand, Mode::Buffered].map(check),
        [Ok(()), Ok(())]
    );
    let violation = check(Mode::NeverSyncs).unwrap_err();
    assert!(violation.requirement.contains("durable"), "{violation}");
}
