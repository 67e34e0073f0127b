//! A replica and the state that the clients of all its databases share.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apps_common::{
    ArchiveHandle, DiskSpace, Metrics, ReplicaOptions, Restorable, StatusChanges, propose_options,
};
use littleraft::Replica;
use littleraft::error::{ProposeError, ReadError};
use littleraft::membership::ReplicaId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};

use crate::codes;
use crate::failure::Failure;
use crate::files::database::Database;
use crate::files::open::{Change, OpenFile};
use crate::files::pages::Page;
use crate::files::write_queue::WritePermit;
use crate::state::catalog::Record;
use crate::state::command::{Action, Command, NewPages, Outcome};
use crate::state::factory::Factory;
use crate::state::machine::{LocalState, Machine, Shared};
use crate::state::receipts::Receipt;
use crate::state::staged::Progress;

/// The maximum number of pages per log entry (4 MB).
const PAGES_MAX: usize = 1_000;

/// The current term and its leader, if known.
pub type Leadership = Option<(u64, ReplicaId)>;

/// A request that is waiting for the next read barrier.
type Reader = oneshot::Sender<Result<(), ReadError>>;

/// The state that all clients share.
pub struct Service {
    /// The replica.
    pub replica: Replica<Machine>,
    /// The replica's archive.
    pub archiving: ArchiveHandle<Machine>,
    /// The Prometheus metrics.
    pub metrics: Arc<Metrics>,
    /// Decides whether there is space for new data.
    pub disk: DiskSpace,
    /// The state that survives a repair.
    pub local: Arc<LocalState>,
    /// Changes when the state machine is reopened. See [`state`](Self::state).
    pub reopened: watch::Receiver<Option<Arc<Shared>>>,
    /// The current term and its leader.
    pub leadership: watch::Receiver<Leadership>,
    /// The number of changes committed through this replica. One change can contain the
    /// transactions of many clients.
    pub commits: AtomicU64,
    /// The number of changes rejected because another change committed first.
    pub conflicts: AtomicU64,
    readers: mpsc::UnboundedSender<Reader>,
    /// Serializes large changes, because the state machine can stage only one change at a time.
    staging: Mutex<()>,
    runtime: Handle,
}

impl Service {
    /// Starts the replica.
    ///
    /// # Errors
    /// Returns an error if the replica cannot start.
    pub fn start(options: &ReplicaOptions) -> Result<Arc<Self>, Box<dyn Error>> {
        let disk = DiskSpace::monitor(&options.data_dir)?;
        let local = Arc::new(LocalState {
            disk: disk.clone(),
            ..LocalState::default()
        });
        let (current, reopened) = watch::channel(None);
        let factory = Factory {
            local: Arc::clone(&local),
            current,
        };
        let (replica, archiving, metrics) =
            options.start_durable(Machine::CLUSTER_NAME, move |dir| factory.open(dir))?;
        disk.attach(&replica);
        let (sender, leadership) = watch::channel(None);
        tokio::spawn(follow_leadership(StatusChanges::new(&replica), sender));
        let (readers, waiting) = mpsc::unbounded_channel();
        tokio::spawn(serve_barriers(replica.clone(), waiting));
        Ok(Arc::new(Self {
            replica,
            archiving,
            metrics,
            disk,
            local,
            reopened,
            leadership,
            commits: AtomicU64::default(),
            conflicts: AtomicU64::default(),
            readers,
            staging: Mutex::default(),
            runtime: Handle::current(),
        }))
    }

    /// Returns the shared state of the current state machine. A repair replaces the state machine,
    /// so callers must not keep the returned value beyond one request.
    pub fn state(&self) -> Arc<Shared> {
        let state = self.reopened.borrow().clone();
        state.expect("a started replica should have opened its state machine")
    }

    /// Looks up a database by name in this replica's applied state.
    pub fn find(&self, name: &str) -> Option<(Arc<Database>, Record)> {
        let state = self.state();
        let record = *state.catalog.lock().databases.get(name)?;
        Some((state.databases.get(record.id)?, record))
    }

    /// Returns the catalog record of a database.
    ///
    /// # Errors
    /// Returns an error if the database was deleted, or a repair has closed it.
    pub fn record(&self, database: &Database) -> Result<Record, Failure> {
        let record = self.state().catalog.lock().get(&database.name, database.id);
        database.check_current()?;
        record.ok_or_else(|| Failure::database_not_found(&database.name))
    }

    /// Waits until this replica has applied all entries that were committed before the call.
    /// Callers that arrive while a read barrier is in progress share the next read barrier.
    ///
    /// # Errors
    /// Returns an error if the cluster is unavailable.
    pub async fn barrier(&self) -> Result<(), Failure> {
        let (reader, result) = oneshot::channel();
        self.readers.send(reader).map_err(Failure::no_leader)?;
        let result = result.await.map_err(Failure::no_leader)?;
        result.map_err(Failure::no_leader)
    }

    /// A blocking version of [`barrier`](Self::barrier).
    ///
    /// # Errors
    /// Returns an error if the cluster is unavailable.
    pub fn catch_up(&self) -> Result<(), Failure> {
        let caught_up = self.replica.read(|_| ()).wait();
        caught_up.map_err(Failure::no_leader)
    }

    /// Blocks until the caller acquires the write permit of a database.
    ///
    /// # Errors
    /// Returns an error if the wait times out, or a reader keeps an oversized WAL from being
    /// truncated.
    pub fn acquire_write_permit(&self, file: &OpenFile) -> Result<WritePermit, Failure> {
        let permit = self
            .runtime
            .block_on(Arc::clone(&file.write_queue).wait())?;
        if !file.make_room_in_wal()? {
            let reason = "the write-ahead log is full and cannot be truncated until a long-running \
                 read ends";
            return Err(Failure::busy(reason));
        }
        Ok(permit)
    }

    /// Replicates the changes of a transaction. If `term` is set, only the leader of that term may
    /// append the changes to the log.
    ///
    /// # Errors
    /// Returns an error if another transaction was committed first, or the outcome is unknown.
    pub fn commit(
        &self,
        database: &Database,
        change: Change,
        term: Option<u64>,
        receipts: Vec<Receipt>,
    ) -> Result<(), Failure> {
        let pages = change.pages.into_iter().map(Ok);
        self.replace(
            database,
            (change.base, change.checksum),
            pages,
            term,
            receipts,
        )
    }

    /// Replicates `pages`. If the pages do not fit in one log entry, all batches but the last are
    /// staged, and the last entry applies all pages atomically.
    ///
    /// # Errors
    /// See [`commit`](Self::commit). Also fails if `pages` yields an error.
    pub fn replace(
        &self,
        database: &Database,
        (base, checksum): (u64, u64),
        pages: impl Iterator<Item = Result<Page, Failure>>,
        term: Option<u64>,
        receipts: Vec<Receipt>,
    ) -> Result<(), Failure> {
        let mut pages = pages.peekable();
        let mut staged = Progress::default();
        let mut staging = None;
        let last = loop {
            let next: Vec<Page> = pages.by_ref().take(PAGES_MAX).collect::<Result<_, _>>()?;
            if pages.peek().is_none() {
                break next;
            }
            if staging.is_none() {
                staging = Some(self.staging.lock());
                staged.change = rand::random_range(1..=u64::MAX);
            }
            let count = next.len() as u32;
            let stage = Action::Stage(staged, next).into();
            self.propose(stage, term).map_err(Failure::no_leader)?;
            staged.pages += count;
        };
        let action = Action::Change(NewPages {
            name: database.name.clone(),
            id: database.id,
            base,
            checksum,
            staged,
            pages: last,
        });
        self.dispatch(Command { action, receipts }, term)?;
        self.commits.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Replicates and applies a command. If `term` is set, only that term's leader may append it.
    ///
    /// # Errors
    /// Returns an error if the command is rejected, or the outcome is unknown.
    pub fn dispatch(&self, command: Command, term: Option<u64>) -> Result<(), Failure> {
        if matches!(command.action, Action::Create(..) | Action::Fork(..)) {
            self.disk.admit()?;
        }
        match self.propose(command, term)? {
            Outcome::Applied => Ok(()),
            Outcome::Conflict => {
                self.conflicts.fetch_add(1, Ordering::Relaxed);
                Err(Failure::outdated())
            }
            Outcome::Missing(name) => Err(Failure::database_not_found(&name)),
            Outcome::Exists(name) => Err(Failure::database_exists(&name)),
            Outcome::Invalid(reason) => {
                let text = format!("invalid change (nothing was committed): {reason}");
                Err(Failure::new(codes::SQLITE_CORRUPT, text))
            }
        }
    }

    fn propose(&self, command: Command, term: Option<u64>) -> Result<Outcome, ProposeError> {
        let options = term.map_or(propose_options(), |term| propose_options().in_term(term));
        let proposed = apps_common::propose(&self.replica, command, options);
        self.runtime.block_on(proposed)
    }
}

async fn serve_barriers(replica: Replica<Machine>, mut waiting: mpsc::UnboundedReceiver<Reader>) {
    let mut readers = Vec::new();
    while waiting.recv_many(&mut readers, usize::MAX).await > 0 {
        let result = replica.read(|_| ()).await;
        for reader in readers.drain(..) {
            // The reader may have been canceled.
            let _ = reader.send(result.clone());
        }
    }
}

async fn follow_leadership(
    mut changes: StatusChanges<Machine>,
    leadership: watch::Sender<Leadership>,
) {
    while let Some(status) = changes.next().await {
        leadership.send_replace(status.leader.map(|leader| (status.term, leader)));
    }
}
