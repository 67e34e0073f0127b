//! Runs the store in simulated replicas with power failures, failed syncs and full disks, and
//! checks that:
//!
//! - Acknowledged writes are never lost.
//! - Stores at the same entry have the same history, and stores at the same revision have the same
//!   content.
//! - Leaders revoke expired leases, and never revoke one early.
//! - Each command has the same outcome as in a small model, given the permissions at its log
//!   position.
//! - Watchers receive the model's events.
#![allow(missing_docs)]

mod commands;
mod known_states;
mod model;
mod watchers;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, mem};

use littleraft::Context;
use littleraft::error::{ProposeError, UnknownCause};
use littleraft::raw::{
    Bytes, Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine,
};
use littleraft_api::etcdserverpb::LeaseGrantRequest;
use littleraft_server::command::command::Kind;
use littleraft_server::command::{Command, to_unix_nanos};
use littleraft_server::serve::lessor::Lessor;
use littleraft_server::store::{
    AuthRejection, PendingResponse, Reader, Rejection, Store, StoreView, encode,
};
use littleraft_sim::{LeaderTasks, Passed, STATE_DIR, SimDisk, Simulation, WorkloadRng};
use littleraft_wal::{Disk, DiskFile};
use prost::Message;
use redb::BackendError;

use crate::known_states::KnownStates;
use crate::model::{Model, Outcome};
use crate::watchers::Watchers;

/// The number of commits per flush, which approximates the store's real two-second flush interval.
const COMMITS_PER_FLUSH: u64 = 30;
/// The default number of seeds.
const SEEDS: u64 = 5;
/// The situations that must be reached by at least one seed.
const SITUATIONS: [&str; 6] = [
    "a permission allowed a command",
    "a command was denied",
    "a caller was missing or had an outdated auth revision",
    "a watcher received an event",
    "a watcher received an event from a snapshot",
    "a watcher's next events were compacted",
];
/// The minimum time for which a lease must last. It allows for the clock of a new leader to lag by
/// one message delay.
const TTL_MIN: Duration = Duration::from_secs(1);

/// The simulated file of the store, as a backend for redb.
struct File {
    path: PathBuf,
    disk: SimDisk,
    file: Arc<dyn DiskFile>,
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl redb::StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.length()?)
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if self.file.read_at(out, offset)? == out.len() {
            Ok(())
        } else {
            Err(BackendError::Io(io::ErrorKind::UnexpectedEof.into()))
        }
    }
    fn set_len(&self, bytes: u64) -> Result<(), BackendError> {
        Ok(self.disk.set_length(&self.path, bytes)?)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.sync_data()?)
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write_at(data, offset)?)
    }
}

fn store_in(disk: &SimDisk, path: &Path, file: Arc<dyn DiskFile>) -> io::Result<Store> {
    let backend = File { path: path.into(), disk: disk.clone(), file };
    Store::with_backend(path, backend).map_err(io::Error::other)
}

/// A store that is flushed periodically, to simulate the background thread of a real store.
struct Simulated {
    store: Store,
    known: KnownStates,
    watchers: Watchers,
    commits: u64,
    /// Whether the next commit follows a snapshot restore.
    is_restored: bool,
    /// The time at which each lease was granted, for the grants that this replica has applied.
    granted: BTreeMap<i64, u64>,
}

impl Simulated {
    fn open(disk: &SimDisk, known: KnownStates) -> io::Result<Self> {
        let dir = Path::new(STATE_DIR);
        let path = dir.join("store");
        let store = match disk.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // As on a real disk, a new file is renamed to its final name only after it has been
                // completely written.
                let partial = dir.join("store.new");
                store_in(disk, &partial, disk.create(&partial)?)?;
                disk.rename(&partial, &path)?;
                disk.sync_dir(dir)?;
                store_in(disk, &path, disk.open(&path)?)?
            }
            file => {
                disk.sync_dir(dir)?;
                store_in(disk, &path, file?)?
            }
        };
        known.compare(&store);
        // Make clients generate commands from this state, rather than from a state left by an
        // earlier run with the same seed.
        known.model(&store);
        Ok(Self {
            watchers: Watchers::new(store.reader(), known.clone())?,
            store,
            known,
            commits: 0,
            is_restored: false,
            granted: BTreeMap::new(),
        })
    }

    /// Applies a command to the store and the model, and checks that the outcomes match.
    fn apply_to_both(
        &mut self,
        context: &Context,
        command: Command,
    ) -> Result<PendingResponse, Rejection> {
        let mut model = Model::clone(&self.known.model(&self.store));
        let digest = self.digest();
        let position = LogId::new(context.index, context.term);
        let time = to_unix_nanos(context.time);
        let applied = self.store.execute(position, time, &command.encode_to_vec().into());
        let caller = command.caller.unwrap_or_default();
        let kind = command.kind.expect("command should have a kind");
        // The model covers neither compactions nor lease timing.
        let is_beyond_model = match kind {
            Kind::Compact(_) => true,
            Kind::ExpireLease(_) => self.digest() == digest,
            _ => false,
        };
        let outcome = match &applied {
            Err(Rejection::Corrupt) => return applied,
            _ if is_beyond_model => return applied,
            Ok(_) => Outcome::Done,
            Err(Rejection::Auth(AuthRejection::EmptyUserName | AuthRejection::OldRevision)) => {
                Outcome::Unknown
            }
            Err(Rejection::Auth(AuthRejection::Denied)) => Outcome::Denied,
            Err(_) => Outcome::Failed,
        };
        let needs_permission = model.auth.is_enabled
            && !model.auth.is_root(&caller.user)
            && matches!(kind, Kind::Put(_) | Kind::DeleteRange(_));
        let expected = model.apply(&caller, kind.clone());
        assert_eq!(outcome, expected, "{kind:?} of {caller:?} at {position}");
        match outcome {
            Outcome::Done if needs_permission => {
                self.known.count("a permission allowed a command", 1)
            }
            Outcome::Denied => self.known.count("a command was denied", 1),
            Outcome::Unknown => {
                self.known.count("a caller was missing or had an outdated auth revision", 1)
            }
            Outcome::Done | Outcome::Failed => {}
        }
        self.known.record(&self.store, model);
        applied
    }
}

impl RawStateMachine for Simulated {
    type Kind = Durable;
    type Command = Bytes;
    type Response = Result<PendingResponse, Rejection>;
    type Snapshot = StoreView;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<Self::Response> {
        let time = to_unix_nanos(context.time);
        let command = Command::decode(command).expect("command should decode");
        let applied = match self.apply_to_both(context, command.clone()) {
            Ok(applied) => applied,
            rejected => return Ok(rejected),
        };
        match command.kind {
            Some(Kind::LeaseGrant(granted)) => drop(self.granted.insert(granted.id, time)),
            Some(Kind::LeaseRevoke(revoked)) => drop(self.granted.remove(&revoked.id)),
            // If the lease still exists, the command referred to an earlier lease with the same ID.
            Some(Kind::ExpireLease(expiry))
                if self.store.reader().lease(expiry.id, false).is_none() =>
            {
                let lifetime = self.granted.remove(&expiry.id);
                let lifetime =
                    lifetime.map(|granted| Duration::from_nanos(time.saturating_sub(granted)));
                assert!(
                    lifetime.is_none_or(|lifetime| lifetime >= TTL_MIN),
                    "a lease expired after only {lifetime:?}"
                );
            }
            _ => {}
        }
        Ok(Ok(applied))
    }
    fn snapshot(&self) -> io::Result<StoreView> {
        self.store.snapshot()
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.granted.clear();
        self.is_restored = true;
        self.store.restore(snapshot)
    }
    fn digest(&self) -> Option<u64> {
        self.store.digest()
    }
}

impl DurableStateMachine for Simulated {
    fn commit(&mut self, up_to: LogId, library: &LibraryState) -> io::Result<()> {
        self.store.commit(up_to, library)?;
        self.commits += 1;
        if self.commits.is_multiple_of(COMMITS_PER_FLUSH) {
            self.store.flush().map_err(io::Error::other)?;
            self.known.compare(&self.store);
        }
        let model = self.known.model(&self.store);
        let is_restored = mem::take(&mut self.is_restored);
        self.watchers.listen(self.commits, &model, is_restored)
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        self.store.last_persisted()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.store.is_empty()
    }
}

/// The leader's lease expiry tasks.
struct Leases {
    reader: Reader,
    lessor: Option<Lessor>,
}

impl LeaderTasks for Leases {
    fn lead(&mut self, term: u64, time: u64) {
        self.lessor = Some(Lessor::lead(self.reader.clone(), term, time));
    }
    fn due(&mut self, time: u64) -> Vec<(u64, Vec<u8>)> {
        let lessor = self.lessor.iter();
        let ends = lessor.flat_map(|lessor| {
            let due = lessor.due(time).into_iter();
            due.map(|lease| (lease.id, lessor.expiry_command(lease)))
        });
        let encoded = ends.map(|(id, (end, _))| (id as u64, encode(end).into()));
        encoded.collect()
    }
    fn handle_outcome(&mut self, number: u64, outcome: Result<(), ProposeError>) {
        let lessor = self.lessor.as_ref().expect("replica should have been leader");
        // If the revocation was rejected, the lease becomes due again.
        drop(lessor.handle_outcome(number as i64, outcome));
    }
    fn unfinished_work(&self) -> Option<String> {
        let remaining = self.reader.leases();
        (!remaining.is_empty()).then(|| format!("the leases {remaining:?} never expired"))
    }
}

fn run(seed: u64) -> Passed {
    let known = KnownStates::default();
    let open = |disk: &SimDisk| Simulated::open(disk, known.clone());
    let leases = |simulated: &Simulated| -> Box<dyn LeaderTasks> {
        let reader = simulated.store.reader();
        Box::new(Leases { reader, lessor: None })
    };
    let command = |random: &mut WorkloadRng<'_>| commands::command(random, &known.last());
    let mut simulation = Simulation::durable(open, command).with_leader_tasks(leases);
    let passed = simulation.run_all(seed..=seed);
    let mut passed = passed.unwrap_or_else(|failed| panic!("{failed}"));
    passed.reached.extend(known.counts());
    passed
}

/// `LITTLE_RAFT_SEEDS` is the number of seeds, and `LITTLE_RAFT_SEED` is the first one.
#[test]
fn stores_on_faulty_disks_lose_nothing_and_agree() {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let first = number("LITTLE_RAFT_SEED").unwrap_or(1);
    let mut all = Passed::default();
    for seed in first..first + number("LITTLE_RAFT_SEEDS").unwrap_or(SEEDS) {
        all.add(&run(seed));
    }
    println!("{all:?}");
    // Skip the coverage checks if fewer than the default number of seeds were run, because such
    // runs are only used to reproduce a failure.
    if all.seeds < SEEDS {
        return;
    }
    assert!(all.applied > 100 * all.seeds, "{all:?}");
    for situation in SITUATIONS {
        let count = all.reached.get(situation);
        assert!(count.is_some_and(|times| *times > 0), "never reached: {situation}");
    }
}

#[test]
fn runs_are_deterministic() {
    assert_eq!(run(3), run(3));
}

/// Random faults rarely produce this situation.
#[test]
fn reelected_leader_expires_a_lease_again() {
    const MINUTE: u64 = 60_000_000_000;
    let mut store = Store::in_memory().expect("store should open");
    let grant = encode(Kind::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 5 }));
    let granted = store.execute(LogId::new(1, 1), 0, &grant);
    granted.expect("lease should be granted");
    for term in [1, 3] {
        let lessor = Lessor::lead(store.reader(), term, term * MINUTE);
        assert_eq!(lessor.due((term + 1) * MINUTE).len(), 1, "term {term}");
        let lost = Err(ProposeError::Unknown(UnknownCause::Timeout));
        assert_eq!(lessor.handle_outcome(7, lost), Ok(()));
    }
}
