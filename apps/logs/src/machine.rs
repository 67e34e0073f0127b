//! The state machine, which stores lines and publishes them to tail clients.

use std::error::Error;
use std::io::{self, Read, Write};
use std::sync::Arc;

use apps_common::{DiskSpace, unix_nanos};
use bytes::Bytes;
use littleraft::Context;
use littleraft::raw::{
    Durable, DurableStateMachine, Encoding, LeaderQuery, LibraryState, LogId, RawStateMachine,
    Snapshot,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{broadcast, watch};

use crate::blocks::ChunkFile;
use crate::files::{ChunkStore, State};
use crate::line::{Batch, Line};
use crate::logs::{DateReport, Logs, Policy, PolicyChange};

/// The maximum number of commands by which a tail client may lag behind the state machine.
const TAIL_CAPACITY: usize = 1024;
/// The number of entries between saves. After a crash, unsaved entries are replayed from the log.
pub const SAVE_EVERY: u64 = 50_000;
/// The number of new chunks that triggers a save, regardless of the number of entries. Saving after
/// every chunk would be too expensive, because the state file holds up to a million idempotency
/// keys and can be larger than a chunk.
const SAVE_EVERY_CHUNKS: usize = 4;
/// The size above which a command is compressed. The lines of an OTLP request repeat the attributes
/// of their resource, so they could otherwise exceed the maximum size of a command.
const PLAIN_BYTES_MAX: usize = 8 << 20;
/// The first byte of a compressed command, which is not the tag of any [`Command`].
const COMPRESSED: u8 = 127;

/// A replicated command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Adds batches from one client, in order.
    Push {
        /// The batches.
        batches: Vec<Batch>,
        /// The policy that the cluster adopts if it has none yet.
        initial: Policy,
    },
    /// Changes the policy, and applies the new size limit.
    SetPolicy(PolicyChange),
    /// Records a replica's date, and removes the lines that have expired according to a majority.
    ReportDate(DateReport),
}

impl Command {
    /// Serializes the command.
    pub fn to_bytes(&self) -> Vec<u8> {
        let plain = postcard::to_stdvec(self).expect("command should serialize");
        if plain.len() <= PLAIN_BYTES_MAX {
            return plain;
        }
        let compressed = snap::raw::Encoder::new().compress_vec(&plain);
        let compressed = compressed.expect("command should be smaller than 4 GiB");
        [&[COMPRESSED], &compressed[..]].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, Box<dyn Error>> {
        Ok(match bytes {
            [COMPRESSED, rest @ ..] => {
                postcard::from_bytes(&snap::raw::Decoder::new().decompress_vec(rest)?)?
            }
            plain => postcard::from_bytes(plain)?,
        })
    }
}

/// The result of a [`Command`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PushResult {
    /// The number of lines that were added.
    pub lines: u64,
    /// The index of the batch whose new streams exceeded the label budget, if any. Later batches
    /// were skipped.
    pub rejected_batch: Option<usize>,
    /// The policy after the command.
    pub policy: Policy,
}

/// The state machine. New lines are held in memory until they are saved to files. In the meantime,
/// they are durable because they are in the Raft log.
pub struct Machine {
    /// The stored lines.
    pub logs: Logs,
    local: LocalState,
    files: ChunkStore,
    /// Whether a command has removed lines without adding any. The disk space of removed lines is
    /// freed only when the state is saved.
    has_shrunk: bool,
    /// The last applied entry and the library's state at the time of the last save.
    saved: (LogId, LibraryState),
    /// The files of the previous state. They are kept after a snapshot is restored, until the
    /// restored state has been saved.
    replaced: Option<Vec<Arc<ChunkFile>>>,
}

/// The unreplicated state that a state machine shares with its service. This state is kept when the
/// state machine is reopened after a repair.
#[derive(Clone)]
pub struct LocalState {
    /// Handles the other replicas' queries about disk space.
    pub disk: DiskSpace,
    /// Publishes new lines.
    pub new_lines: broadcast::Sender<Arc<[Line]>>,
    /// Publishes the policy.
    pub policy: watch::Sender<Option<Policy>>,
}

impl Default for LocalState {
    fn default() -> Self {
        Self {
            disk: DiskSpace::default(),
            new_lines: broadcast::Sender::new(TAIL_CAPACITY),
            policy: watch::Sender::default(),
        }
    }
}

impl Machine {
    /// Creates a state machine from its files and their saved state.
    pub fn new((files, state): (ChunkStore, Option<State>)) -> Self {
        let saved = state.as_ref().map(|state| {
            let library = LibraryState(state.library.clone().into());
            (LogId::new(state.index, state.term), library)
        });
        Self {
            logs: state.map(|state| state.logs).unwrap_or_default(),
            local: LocalState::default(),
            files,
            has_shrunk: false,
            saved: saved.unwrap_or_default(),
            replaced: None,
        }
    }

    /// Connects the state machine to a service.
    pub fn with_local(self, local: LocalState) -> Self {
        local.policy.send_replace(self.logs.policy);
        Self { local, ..self }
    }

    fn report_date(&mut self, report: &DateReport, context: &Context) -> PushResult {
        let policy = self.logs.policy.unwrap_or_default();
        let size = self.logs.size();
        if let Some(date) = self.logs.dates.record(report, context) {
            self.logs.remove_expired(date, policy.keep.age);
        }
        self.has_shrunk |= self.logs.size() < size;
        PushResult {
            policy,
            ..PushResult::default()
        }
    }
}

impl RawStateMachine for Machine {
    type Kind = Durable;
    type Command = Bytes;
    type Response = PushResult;
    type Snapshot = View;

    /// Commands are kept as serialized [`Command`] values. Decoding a command of up to 16 MiB
    /// allocates every line in it, which is too expensive to repeat for each proposal.
    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<PushResult> {
        let now = unix_nanos(context.time);
        // Fail instead of skipping a command that cannot be decoded. A replica with a newer version
        // may be able to apply the command, so skipping it would make the replicas diverge.
        let command = Command::from_bytes(&command).map_err(|error| {
            let text = format!(
                "cannot decode the command: {error}; upgrade this replica to a newer version"
            );
            io::Error::new(io::ErrorKind::Unsupported, text)
        })?;
        let (batches, policy) = match command {
            Command::Push { batches, initial } => (batches, self.logs.policy.unwrap_or(initial)),
            // Printing the policy must neither initialize it nor remove lines.
            Command::SetPolicy(change) if change == PolicyChange::default() => {
                let policy = self.logs.policy.unwrap_or_default();
                return Ok(PushResult {
                    policy,
                    ..PushResult::default()
                });
            }
            // The empty batch applies the size limit.
            Command::SetPolicy(change) => {
                let policy = self.logs.policy.unwrap_or_default().with(change);
                (vec![Batch::default()], policy)
            }
            Command::ReportDate(report) => return Ok(self.report_date(&report, context)),
        };
        if self.logs.policy.replace(policy) != Some(policy) {
            self.local.policy.send_replace(Some(policy));
        }
        let size = self.logs.size();
        let mut added = Vec::new();
        let mut rejected_batch = None;
        for (index, mut batch) in batches.into_iter().enumerate() {
            let admitted = self.logs.admit(&mut batch);
            // `push` also applies the size limits, which may free part of the label budget.
            added.extend(self.logs.push(now, batch, policy.keep));
            if admitted.is_err() {
                rejected_batch = Some(index);
                break;
            }
        }
        let added: Arc<[Line]> = added.into();
        self.has_shrunk |= added.is_empty() && self.logs.size() < size;
        if !added.is_empty() {
            // This fails only if there are no subscribers.
            let _ = self.local.new_lines.send(Arc::clone(&added));
        }
        Ok(PushResult {
            lines: added.len() as u64,
            rejected_batch,
            policy,
        })
    }

    fn snapshot(&self) -> io::Result<View> {
        Ok(View(self.logs.clone()))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut logs: Logs =
            postcard::from_bytes(&read_frame(snapshot)?).map_err(io::Error::other)?;
        let old = self.files.start_generation();
        self.replaced.get_or_insert_default().extend(old);
        let result =
            logs.set_contents(|number, _| self.files.write(number, &read_frame(snapshot)?));
        if let Err(error) = result {
            // Remove the files of a failed attempt, because they occupy disk space that the next
            // attempt needs.
            for file in self.files.start_generation() {
                file.remove();
            }
            return Err(error);
        }
        self.local.policy.send_replace(logs.policy);
        self.logs = logs;
        Ok(())
    }

    fn handle_query(&self, query: &LeaderQuery) -> Bytes {
        self.local.disk.handle_query(query)
    }

    fn digest(&self) -> Option<u64> {
        Some(self.logs.digest())
    }
}

impl DurableStateMachine for Machine {
    fn commit(&mut self, upto: LogId, library: &LibraryState) -> io::Result<()> {
        if self.logs.has_new_chunk() {
            let Self { logs, files, .. } = self;
            logs.set_contents(|number, chunk| {
                if chunk.is_new() {
                    files.write(number, &chunk.to_bytes()?)
                } else {
                    Ok(chunk.content.clone())
                }
            })?;
        }
        let (last_saved, _) = &self.saved;
        let is_due = upto.index >= last_saved.index + SAVE_EVERY
            || self.files.unsaved() >= SAVE_EVERY_CHUNKS
            || self.has_shrunk
            || self.replaced.is_some();
        if !is_due {
            return Ok(());
        }
        self.files.save(upto, &library.0, &self.logs)?;
        self.saved = (upto, library.clone());
        self.has_shrunk = false;
        for file in self.replaced.take().unwrap_or_default() {
            file.remove();
        }
        Ok(())
    }

    fn last_persisted(&self) -> (LogId, LibraryState) {
        self.saved.clone()
    }

    /// A state without a policy is empty, because every command that stores lines also sets one.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.logs.policy.is_none())
    }
}

/// A point-in-time view of the stored lines.
#[derive(Debug)]
pub struct View(Logs);

impl Snapshot for View {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let logs = postcard::to_stdvec(&self.0).map_err(io::Error::other)?;
        write_frame(out, &logs)?;
        self.0
            .chunks()
            .try_for_each(|chunk| write_frame(out, &chunk.to_bytes()?))
    }
}

/// Writes `bytes` with a length prefix.
fn write_frame(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    out.write_all(&(bytes.len() as u64).to_le_bytes())?;
    out.write_all(bytes)
}

/// Reads the output of [`write_frame`].
fn read_frame(from: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 8];
    from.read_exact(&mut length)?;
    let length = u64::from_le_bytes(length);
    let mut bytes = Vec::new();
    from.take(length).read_to_end(&mut bytes)?;
    if bytes.len() as u64 == length {
        Ok(bytes)
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}
