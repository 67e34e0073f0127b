//! The durable state machine. Its catalog file records the position at which a restart resumes.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use apps_common::{DiskSpace, unix_nanos};
use bytes::Bytes;
use littleraft::Context;
use littleraft::membership::ReplicaId;
use littleraft::raw::{
    Durable, DurableStateMachine, Encoding, LeaderQuery, LibraryState, LogId, RawStateMachine,
    Stager,
};
use parking_lot::Mutex;

use crate::files::databases::Databases;
use crate::files::directory;
use crate::files::gate::Gate;
use crate::files::pages::{self, Page, PagesError, Stamp, numbers};
use crate::state::catalog::{Catalog, NewSettings, Record, is_name};
use crate::state::command::{Action, Command, NewPages, Outcome};
use crate::state::flusher::{Checkpoint, Flusher};
use crate::state::receipts::Receipts;
use crate::state::snapshot::{Inventory, Receiver, Snapshot, SnapshotHeader};
use crate::state::staged::{Progress, StagedPages};

/// The number of entries after which the state is synced.
const FLUSH_EVERY_ENTRIES: u64 = 5_000;
/// The number of payload bytes after which the state is synced.
const FLUSH_EVERY_BYTES: usize = 64 << 20;
/// The number of newly opened files after which the state is synced. A restart opens each database
/// that the unsynced entries refer to, which takes much longer than replaying an entry.
pub const FLUSH_EVERY_ACTIVATIONS: u64 = 128;
/// Staged pages are discarded if no further pages of the same change arrive for this long.
const STAGING_TIMEOUT_NANOS: u64 = Duration::from_secs(600).as_nanos() as u64;

/// The parts of the state machine that request handlers read.
pub struct Shared {
    /// The replicated state.
    pub catalog: Mutex<Catalog>,
    /// The files.
    pub databases: Arc<Databases>,
}

/// The unreplicated state that a state machine shares with its service. This state is kept when the
/// state machine is reopened after a repair.
#[derive(Default)]
pub struct LocalState {
    /// Handles the other replicas' queries about disk space.
    pub disk: DiskSpace,
    /// The requests that this replica has forwarded to a leader.
    pub receipts: Receipts,
    /// Queries another replica's inventory. Until this callback is set, snapshots contain all
    /// databases.
    pub request_inventory: OnceLock<Box<dyn Fn(ReplicaId) -> Inventory + Send + Sync>>,
}

/// The state machine.
pub struct Machine {
    /// The parts that request handlers read.
    pub shared: Arc<Shared>,
    /// The parts that outlive this state machine.
    pub local: Arc<LocalState>,
    staged: StagedPages,
    flusher: Flusher,
    /// Declared after `flusher`, whose last flush may still remove files.
    _gate: CloseOnDrop,
    /// The log index at which the last sync began.
    flushed_index: u64,
    /// The total size of the commands applied since the last sync began.
    unflushed_bytes: usize,
    /// The value of [`Databases::activations`] when the last sync began.
    flushed_activations: u64,
    /// Whether a sync is needed so that obsolete files or a received snapshot can be removed.
    is_flush_due: bool,
}

struct CloseOnDrop(Arc<Gate>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Machine {
    /// Opens the state in `directory` without reading any database.
    ///
    /// # Errors
    /// Returns an error if the catalog cannot be read, is corrupt, or is missing although databases
    /// exist.
    pub fn open(directory: &Path) -> Result<Self, PagesError> {
        pages::check_build()?;
        directory::prepare(directory)?;
        let databases = Arc::new(Databases::find(directory)?);
        let flushed = match Checkpoint::read(directory)? {
            Some(flushed) => flushed,
            None if databases.all().is_empty() => {
                Checkpoint::default().write(directory)?;
                Checkpoint::default()
            }
            None => return Err(PagesError::corrupt("the file `catalog` is missing")),
        };
        for record in flushed.catalog.databases.values() {
            // Assume that the file is up to date. The assumption is checked when the file is
            // opened.
            if let Some(found) = databases.get(record.id) {
                let index = record.stamp.index;
                found.stored().index.store(index, Ordering::SeqCst);
            }
        }
        set_expected_stamps(&databases, &flushed.catalog);
        Ok(Self {
            local: Arc::default(),
            staged: StagedPages::open(directory, flushed.staged)?,
            flusher: Flusher::start(Arc::clone(&databases), &flushed)?,
            _gate: CloseOnDrop(databases.gate()),
            flushed_index: flushed.index,
            unflushed_bytes: 0,
            flushed_activations: 0,
            is_flush_due: false,
            shared: Arc::new(Shared {
                catalog: Mutex::new(flushed.catalog),
                databases,
            }),
        })
    }

    /// Applies an action. If an error is returned, the same action can be applied again.
    fn dispatch(&mut self, index: u64, now: u64, action: Action) -> Result<Outcome, PagesError> {
        Ok(match action {
            Action::Stage(progress, pages) => self.stage(now, progress, &pages)?,
            Action::Change(change) => self.change(index, &change)?,
            Action::Create(name, settings) => {
                self.add(name, Record::empty(index), settings, None)?
            }
            Action::Fork(source, name, settings) => self.fork(index, source, name, settings)?,
            Action::Configure(name, settings) => self.configure(name, settings),
            Action::RequireToken(is_required) | Action::InitializePolicy(is_required) => {
                let policy = &mut self.shared.catalog.lock().requires_token;
                if policy.is_none() || matches!(action, Action::RequireToken(_)) {
                    *policy = Some(is_required);
                    self.is_flush_due = true;
                }
                Outcome::Applied
            }
            Action::Delete(name) => self.delete(name),
        })
    }

    fn stage(&mut self, time: u64, progress: Progress, pages: &[Page]) -> io::Result<Outcome> {
        let is_invalid = |page: &Page| page.check().is_err();
        if progress.change == 0 || pages.is_empty() || pages.iter().any(is_invalid) {
            return Ok(Outcome::Invalid("invalid staged pages"));
        }
        self.staged.add(progress, pages)?;
        self.shared.catalog.lock().staged_at = time;
        Ok(Outcome::Applied)
    }

    fn discard_staged(&mut self) {
        self.is_flush_due |= self.staged.progress != Progress::default();
        self.staged.clear();
    }

    fn change(&mut self, index: u64, change: &NewPages) -> Result<Outcome, PagesError> {
        if change.staged == Progress::default() {
            return self.replace(index, change, None);
        }
        if change.staged != self.staged.progress {
            return Ok(Outcome::Conflict);
        }
        let outcome = self.replace(index, change, Some(&self.staged))?;
        self.discard_staged();
        Ok(outcome)
    }

    /// Applies the staged pages and those of the change itself.
    fn replace(
        &self,
        index: u64,
        change: &NewPages,
        staged: Option<&StagedPages>,
    ) -> Result<Outcome, PagesError> {
        let Some(mut record) = self.shared.catalog.lock().get(&change.name, change.id) else {
            return Ok(Outcome::Missing(change.name.clone()));
        };
        if change.base != record.stamp.index {
            return Ok(Outcome::Conflict);
        }
        let unstaged = || change.pages.iter().cloned().map(Ok);
        let pages = || {
            staged
                .into_iter()
                .flat_map(StagedPages::pages)
                .chain(unstaged())
        };
        record.count = match count_after(record.count, pages())? {
            Ok(count) => count,
            Err(reason) => return Ok(Outcome::Invalid(reason)),
        };
        let checksum = change.checksum;
        record.stamp = Stamp { index, checksum };
        let database = self.shared.databases.get_or_add(record.id, &change.name);
        database.change(pages, record.stamp)?;
        let name = change.name.clone();
        self.shared.catalog.lock().databases.insert(name, record);
        Ok(Outcome::Applied)
    }

    fn fork(
        &self,
        id: u64,
        source: String,
        name: String,
        settings: NewSettings,
    ) -> Result<Outcome, PagesError> {
        let Some(mut record) = self.shared.catalog.lock().databases.get(&source).copied() else {
            return Ok(Outcome::Missing(source));
        };
        let source = (record.id, source.as_str());
        record.id = id;
        record.settings.token = None;
        record.settings.previous_token = None;
        self.add(name, record, settings, Some(source))
    }

    /// Adds a database. For a fork, `source` is the ID and name of the database to copy.
    fn add(
        &self,
        name: String,
        mut record: Record,
        settings: NewSettings,
        source: Option<(u64, &str)>,
    ) -> Result<Outcome, PagesError> {
        if !is_name(&name) {
            return Ok(Outcome::Invalid("invalid database name"));
        }
        if self.shared.catalog.lock().databases.contains_key(&name) {
            return Ok(Outcome::Exists(name));
        }
        let databases = &self.shared.databases;
        let database = databases.get_or_add(record.id, &name);
        if let Some((id, name)) = source {
            databases.get_or_add(id, name).fork(&database)?;
        } else {
            // If files were created only on first use, the leader would create them concurrently
            // on its request threads, and the followers' apply threads could not keep up. After an
            // error, the first use tries again.
            drop(database.open_to_apply());
        }
        record.settings = record.settings.with(settings);
        self.shared.catalog.lock().databases.insert(name, record);
        Ok(Outcome::Applied)
    }

    fn configure(&self, name: String, settings: NewSettings) -> Outcome {
        let mut catalog = self.shared.catalog.lock();
        let Some(record) = catalog.databases.get_mut(&name) else {
            return Outcome::Missing(name);
        };
        record.settings = record.settings.with(settings);
        Outcome::Applied
    }

    fn delete(&mut self, name: String) -> Outcome {
        if self.shared.catalog.lock().databases.remove(&name).is_none() {
            return Outcome::Missing(name);
        }
        self.is_flush_due = true;
        Outcome::Applied
    }

    fn snapshot_with(&self, inventory: Box<dyn Fn() -> Inventory + Send>) -> Snapshot {
        let catalog = self.shared.catalog.lock().clone();
        let find =
            |(name, record): (&String, &Record)| self.shared.databases.get_or_add(record.id, name);
        let staged = self.staged.progress;
        Snapshot {
            databases: catalog
                .databases
                .iter()
                .map(|entry| find(entry).reserve())
                .collect(),
            header: SnapshotHeader { catalog, staged },
            staged: self.staged.clone(),
            inventory,
        }
    }
}

/// Validates the pages of a change without reading the file. Returns the new page count, or the
/// reason why the change is invalid.
fn count_after(
    before: u32,
    pages: impl Iterator<Item = Result<Page, PagesError>>,
) -> Result<Result<u32, &'static str>, PagesError> {
    let mut count = before;
    let mut new = BTreeSet::new();
    for page in pages {
        let page = page?;
        if let Err(reason) = page.check() {
            return Ok(Err(reason));
        }
        if !new.insert(page.number) {
            return Ok(Err("duplicate page"));
        }
        count = page.count().unwrap_or(count);
    }
    if new.last().is_some_and(|number| *number > count) {
        return Ok(Err("page number exceeds the page count"));
    }
    let is_complete = numbers(before.saturating_add(1)..=count).all(|number| new.contains(&number));
    Ok(is_complete.then_some(count).ok_or("a new page is missing"))
}

fn set_expected_stamps(databases: &Databases, catalog: &Catalog) {
    for (name, record) in &catalog.databases {
        databases
            .get_or_add(record.id, name)
            .set_expected(record.stamp);
    }
}

impl RawStateMachine for Machine {
    type Kind = Durable;
    type Command = Command;
    type Response = Outcome;
    type Snapshot = Snapshot;

    const COMMAND_ENCODING: Encoding<Command> = Command::ENCODING;

    fn apply(&mut self, command: Command, context: &Context) -> io::Result<Outcome> {
        self.unflushed_bytes += command.payload_bytes();
        let now = unix_nanos(context.time);
        if now.saturating_sub(self.shared.catalog.lock().staged_at) > STAGING_TIMEOUT_NANOS {
            self.discard_staged();
        }
        let outcome = self.dispatch(context.index, now, command.action)?;
        if outcome == Outcome::Applied {
            self.local.receipts.record(command.receipts);
        }
        Ok(outcome)
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        Ok(self.snapshot_with(Box::new(Inventory::new)))
    }

    /// Hashes only the catalog. The digest still covers the database files, because they are
    /// verified against the checksums in the catalog.
    fn digest(&self) -> Option<u64> {
        let catalog = self.shared.catalog.lock();
        let part = |record: &Record| record.stamp.checksum.wrapping_mul(2 * record.id + 1);
        let parts = catalog.databases.values().map(part);
        Some(parts.fold(0, u64::wrapping_add))
    }

    fn handle_query(&self, query: &LeaderQuery) -> Bytes {
        self.local.disk.handle_query(query)
    }

    /// Restores only the snapshot header, because the stager has already installed the database
    /// files. If a file has been lost since it was installed, its database is treated as corrupt
    /// and is fetched from another replica.
    fn restore(&mut self, header: &mut dyn Read) -> io::Result<()> {
        let header = SnapshotHeader::read(header)?;
        self.staged = StagedPages::open(self.shared.databases.directory(), header.staged)?;
        set_expected_stamps(&self.shared.databases, &header.catalog);
        *self.shared.catalog.lock() = header.catalog;
        self.local.receipts.record_gap();
        self.is_flush_due = true;
        Ok(())
    }
}

impl DurableStateMachine for Machine {
    fn commit(&mut self, upto: LogId, library: &LibraryState) -> io::Result<()> {
        let activations = self.shared.databases.activations();
        let is_over_threshold = upto.index >= self.flushed_index + FLUSH_EVERY_ENTRIES
            || self.unflushed_bytes >= FLUSH_EVERY_BYTES
            || activations >= self.flushed_activations + FLUSH_EVERY_ACTIVATIONS;
        if is_over_threshold || self.is_flush_due {
            let state = Checkpoint {
                index: upto.index,
                term: upto.term,
                library: library.0.to_vec(),
                catalog: self.shared.catalog.lock().clone(),
                staged: self.staged.progress,
            };
            self.flusher.flush(state, self.staged.earlier_files()?);
            self.flushed_index = upto.index;
            self.unflushed_bytes = 0;
            self.is_flush_due = false;
            self.flushed_activations = activations;
        }
        self.flusher.check()
    }

    fn last_persisted(&self) -> (LogId, LibraryState) {
        self.flusher.last_persisted()
    }

    /// Ignores the database files, which are ahead of the catalog after a crash or a staged
    /// snapshot, and are verified against it.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(*self.shared.catalog.lock() == Catalog::default())
    }

    fn stager(&self) -> Option<Arc<dyn Stager>> {
        Some(Arc::new(Receiver(Arc::clone(&self.shared.databases))))
    }

    fn snapshot_for(&self, recipient: ReplicaId) -> io::Result<Snapshot> {
        let local = Arc::clone(&self.local);
        let inventory = move || match local.request_inventory.get() {
            Some(request_inventory) => request_inventory(recipient),
            None => Inventory::new(),
        };
        Ok(self.snapshot_with(Box::new(inventory)))
    }
}
