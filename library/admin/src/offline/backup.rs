//! Backups of any state machine, in its own snapshot format.
//!
//! A backup is a header followed by an exported snapshot. Each of the two ends in a CRC-32C.

use std::io::{self, Read, Write};
use std::path::Path;

use littleraft::Replica;
use littleraft::error::ReadError;
use littleraft::internal::{ExportedSnapshot, read_with};
use littleraft::raw::{Kind, RawStateMachine, Snapshot, Stager};
use littleraft_core::{ClusterTime, LogId, ReplicaId};

use super::error::{Cause, Error};
use super::recover::RecoveryEnv;
use super::restore::{Restoration, restore_view};

/// The start of the header. It is followed by five numbers in little-endian order.
const MAGIC: &[u8] = b"Little Raft backup, format 1\n";
/// The start of a header whose last number has a state machine version in its upper half.
const VERSIONED_MAGIC: &[u8] = b"Little Raft backup, format 2\n";
/// The size of the header: the magic number, the five numbers and the checksum.
const HEADER_BYTES: usize = MAGIC.len() + 5 * size_of::<u64>() + size_of::<u32>();

/// Returns a backup of `replica`, which includes every command that was acknowledged before this
/// call. Write it on a thread that may block.
///
/// # Errors
/// Fails in the same cases as [`Replica::read`], if the state machine cannot take a snapshot, or if
/// the replica is a witness.
pub async fn take_backup<M: RawStateMachine>(
    replica: &Replica<M>,
) -> Result<impl Snapshot + use<M>, ReadError> {
    if M::Kind::IS_WITNESS {
        let text = "a witness has no state; take the backup from a full replica";
        return Err(ReadError::Invalid(text.into()));
    }
    let has_stager = replica.read(|machine| M::Kind::stager(machine).is_some());
    let has_stager = has_stager.await?;
    let snapshot = replica.export_snapshot().await?;
    let status = replica.status();
    let membership = status.stored_membership();
    let header = Header {
        cluster: membership.cluster,
        token_hash: membership.token_hash,
        position: snapshot.position,
        has_stager,
        version: snapshot.version,
    };
    Ok(NewBackup { header, snapshot })
}

struct NewBackup<V> {
    header: Header,
    snapshot: ExportedSnapshot<V>,
}

impl<V: Snapshot> Snapshot for NewBackup<V> {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.header.encode())?;
        self.snapshot.write_to(out)
    }
}

/// The description of an intact backup.
#[derive(Clone, Copy, Debug)]
pub struct Backup {
    header: Header,
    /// The time of the state.
    time: ClusterTime,
}

impl Backup {
    /// Reads a whole backup, and verifies its checksums.
    ///
    /// # Errors
    /// Fails if the input is unreadable, truncated or corrupt, or is not a backup. The error
    /// is [`Unsupported`](io::ErrorKind::Unsupported) if a newer release has written it.
    pub fn verify(mut input: impl Read + Send + 'static) -> io::Result<Self> {
        let header = Header::read(&mut input)?;
        let (sessions, ()) = read_with(input, |_| Ok(()))?;
        let time = sessions.time();
        Ok(Self { header, time })
    }

    /// Returns whether `old` belongs to an earlier backup of the same cluster.
    #[cfg(feature = "cli")]
    pub(crate) fn supersedes(&self, old: &Header) -> bool {
        old.cluster == self.cluster() && old.position.index <= self.position().index
    }

    /// Returns the id of the cluster from which the backup was taken.
    pub fn cluster(&self) -> u64 {
        self.header.cluster
    }

    /// Returns the position of the last entry that the backup includes.
    pub fn position(&self) -> LogId {
        self.header.position
    }

    /// Returns the options for restoring member `replica` of a new cluster of `members`. The token
    /// defaults to that of the original cluster.
    pub fn restoration(
        &self,
        replica: impl Into<ReplicaId>,
        members: impl IntoIterator<Item = (impl Into<ReplicaId>, impl Into<String>)>,
    ) -> Restoration {
        let mut restoration = Restoration::new(replica, members, self.cluster());
        restoration.token_hash = self.header.token_hash;
        let last = self.position();
        restoration.begin = LogId::new(last.index + 1, last.term + 1);
        restoration.predecessor = Some(self.cluster());
        restoration.time = self.time;
        restoration.version = Some(self.header.version);
        restoration
    }

    /// Like [`restore_cluster`](super::restore_cluster), but bootstraps the cluster from
    /// this backup, which `input` must read again. `restoration` must come from
    /// [`restoration`](Self::restoration).
    ///
    /// The replica passes the state to its state machine at startup. Only a state machine with a
    /// [stager](littleraft::raw::DurableStateMachine::stager) must receive it now.
    ///
    /// # Errors
    /// Also fails if `input` is not this backup, or if a required `stager` is missing.
    pub fn restore_cluster(
        &self,
        input: impl Read + Send + 'static,
        dir: &Path,
        restoration: &Restoration,
        stager: Option<&dyn Stager>,
    ) -> Result<u64, Error> {
        restore_backup_in(&RecoveryEnv::for_new_cluster()?, self, input, dir, restoration, stager)
    }
}

/// Like [`Backup::restore_cluster`], but with a custom environment.
///
/// # Errors
/// See [`Backup::restore_cluster`].
pub fn restore_backup_in(
    env: &RecoveryEnv,
    backup: &Backup,
    mut input: impl Read + Send + 'static,
    dir: &Path,
    restoration: &Restoration,
    stager: Option<&dyn Stager>,
) -> Result<u64, Error> {
    if backup.header.has_stager && stager.is_none() {
        return Err(Cause::NeedsStager.into());
    }
    let header = Header::read(&mut input).map_err(|error| {
        Cause::Corrupt(format!("the backup has changed or is unreadable: {error}"))
    })?;
    if header != backup.header {
        return Err(Cause::Corrupt("the backup has changed".into()).into());
    }
    restore_view(env, dir, restoration, BackupState(Some(input)), stager)
}

/// The state machine's part of an exported snapshot. It can be written only once.
struct BackupState<R>(Option<R>);

impl<R: Read + Send + 'static> Snapshot for BackupState<R> {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let input = self.0.take().expect("state should be written only once");
        read_with(input, |state| io::copy(state, out)).map(drop)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Header {
    cluster: u64,
    token_hash: u64,
    pub(crate) position: LogId,
    has_stager: bool,
    /// The cluster's state machine version.
    version: u32,
}

impl Header {
    fn encode(&self) -> Vec<u8> {
        let LogId { index, term } = self.position;
        let last = u64::from(self.version) << 32 | u64::from(self.has_stager);
        let numbers = [self.cluster, self.token_hash, index, term, last].map(u64::to_le_bytes);
        let magic = if self.version == 0 { MAGIC } else { VERSIONED_MAGIC };
        let bytes = [magic, numbers.as_flattened()].concat();
        [&bytes[..], &crc32c::crc32c(&bytes).to_le_bytes()].concat()
    }

    pub(crate) fn read(input: &mut impl Read) -> io::Result<Self> {
        let mut bytes = [0; HEADER_BYTES];
        let length = io::copy(&mut input.take(bytes.len() as u64), &mut &mut bytes[..])?;
        if let Some(format) = other_format(&bytes) {
            let text = format!("the backup has format {format}; use the binary that wrote it");
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }
        let (numbers, _) = bytes[MAGIC.len()..].as_chunks();
        let number = |index: usize| u64::from_le_bytes(numbers[index]);
        let header = Self {
            cluster: number(0),
            token_hash: number(1),
            position: LogId::new(number(2), number(3)),
            has_stager: number(4) & 1 != 0,
            version: (number(4) >> 32) as u32,
        };
        // A restore continues the log after this position, which must not overflow.
        let is_plausible = header.position.index.max(header.position.term) <= u64::MAX / 2;
        // Encoding the header again verifies its length, its magic number and its checksum.
        let is_intact = header.encode() == bytes[..length as usize];
        if !is_plausible || !is_intact {
            let text = "the file is not a backup, or its header is corrupt";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(header)
    }
}

/// Returns the format number in the first line of a backup, unless it is ours.
fn other_format(header: &[u8]) -> Option<u32> {
    let rest = header.strip_prefix(MAGIC.strip_suffix(b"1\n")?)?;
    let (number, _) = rest.split_at(rest.iter().position(|byte| *byte == b'\n')?);
    let is_known = header.starts_with(MAGIC) || header.starts_with(VERSIONED_MAGIC);
    str::from_utf8(number).ok()?.parse().ok().filter(|_| !is_known)
}
