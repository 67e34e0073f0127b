//! Serializes the entire store as a byte stream, for replicas that lag too far behind.
//!
//! A snapshot starts with a magic number, the format version, the revision, the compaction
//! revision, the digest and the length-prefixed registry. The records follow, each consisting of a
//! length, a revision and the encoded record. The snapshot ends with a zero length and the CRC-32C
//! of all preceding bytes. Integers are little-endian.

use std::io::{self, Read, Write};

use littleraft::raw::Snapshot;

use super::checkpoint::Checkpoint;
use super::disk::DiskView;
use super::record::{Record, Revision};
use super::registry::Registry;
use super::state::State;

const MAGIC: &[u8; 7] = b"lr-kv\0\0";
const VERSION: u8 = 2;
/// The maximum size of the encoded registry, enough for about ten million leases.
const REGISTRY_BYTES_MAX: usize = 256 << 20;
/// The maximum size of a record. It is far above any request limit and only guards against huge
/// allocations.
const RECORD_BYTES_MAX: usize = 1 << 30;
/// Records are written to disk in batches of this size.
const CHUNK_BYTES: usize = 4 << 20;

/// A consistent view of the store.
pub struct StoreView {
    view: DiskView,
    /// The records that had not been flushed yet.
    recent: Vec<(Revision, Record)>,
    revision: i64,
    compacted: i64,
    digest: u32,
    registry: Registry,
    /// The total size of the records, excluding compacted ones that are still in the file.
    bytes: u64,
}

impl StoreView {
    /// Returns a view of the committed state, excluding any batch in progress.
    pub(super) fn committed(state: &State, view: DiskView) -> Self {
        let committed = &state.committed;
        let recent = state.recent.iter();
        let recent = recent.take_while(|(written, _)| written.main <= committed.revision);
        Self {
            view,
            recent: recent.cloned().collect(),
            revision: committed.revision,
            compacted: committed.compacted,
            digest: committed.digest,
            registry: committed.registry.clone(),
            bytes: state.bytes,
        }
    }

    /// Returns the approximate size of the view in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the latest revision in the view.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    pub(super) fn new(state: &State, view: DiskView) -> Self {
        Self {
            view,
            recent: state.recent.iter().cloned().collect(),
            revision: state.revision,
            compacted: state.compacted,
            digest: state.digest,
            registry: state.registry(),
            bytes: state.bytes,
        }
    }

    fn for_each_record(
        &self,
        visit: &mut dyn FnMut(Revision, &Record) -> io::Result<()>,
    ) -> io::Result<()> {
        let first_recent = self.recent.first().map(|(revision, _)| *revision);
        for record in self.view.records()? {
            let (revision, record) = record?;
            // A record can be both in the file and in memory for a short time after a flush.
            if first_recent.is_none_or(|first| revision < first) {
                visit(revision, &record)?;
            }
        }
        self.recent.iter().try_for_each(|(revision, record)| visit(*revision, record))
    }
}

impl Snapshot for StoreView {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let mut out = Checksummed { inner: out, crc: 0 };
        out.write_all(MAGIC)?;
        out.write_all(&[VERSION])?;
        out.write_all(&self.revision.to_le_bytes())?;
        out.write_all(&self.compacted.to_le_bytes())?;
        out.write_all(&self.digest.to_le_bytes())?;
        let registry = self.registry.encode();
        out.write_all(&(registry.len() as u32).to_le_bytes())?;
        out.write_all(&registry)?;
        let mut stored = Vec::new();
        self.for_each_record(&mut |revision, record| {
            stored.clear();
            record.encode(revision, &mut stored);
            out.write_all(&(stored.len() as u32).to_le_bytes())?;
            out.write_all(&revision.main.to_le_bytes())?;
            out.write_all(&revision.sub.to_le_bytes())?;
            out.write_all(&stored)
        })?;
        out.write_all(&0u32.to_le_bytes())?;
        let crc = out.crc;
        out.write_all(&crc.to_le_bytes())
    }
}

/// Builds the state from `checkpoint` and `records`, which must be ordered oldest first. Passes the
/// records to `write` in batches.
pub(super) fn fill(
    checkpoint: Checkpoint,
    records: impl Iterator<Item = io::Result<(Revision, Record)>>,
    mut write: impl FnMut(&[(Revision, Record)]) -> io::Result<()>,
) -> io::Result<State> {
    let mut state = State::at(checkpoint);
    let mut chunk = Vec::new();
    let mut chunk_bytes = 0;
    for stored in records {
        let (revision, record) = stored?;
        chunk_bytes += record.bytes();
        state.insert(revision, &record);
        chunk.push((revision, record));
        if chunk_bytes >= CHUNK_BYTES {
            write(&chunk)?;
            chunk.clear();
            chunk_bytes = 0;
        }
    }
    write(&chunk)?;
    Ok(state)
}

/// A summary of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The CRC-32C of the snapshot.
    pub hash: u32,
    /// The latest revision.
    pub revision: i64,
    /// The number of key versions.
    pub records: u64,
}

/// Reads and verifies an entire snapshot.
///
/// # Errors
///
/// Returns an error if the snapshot is unreadable or corrupt.
pub fn summary(snapshot: &mut dyn Read) -> io::Result<Summary> {
    let mut reader = SnapshotReader::new(snapshot)?;
    let revision = reader.checkpoint.revision;
    let mut records = 0;
    for record in &mut reader {
        record?;
        records += 1;
    }
    Ok(Summary { hash: reader.snapshot.crc, revision, records })
}

/// An iterator over the records of a snapshot, oldest first. It verifies the checksum after the
/// last record and ends after the first error.
pub struct SnapshotReader<'a> {
    snapshot: Checksummed<&'a mut dyn Read>,
    checkpoint: Checkpoint,
    last: Revision,
    ended: bool,
}

impl<'a> SnapshotReader<'a> {
    /// Reads the snapshot header.
    ///
    /// # Errors
    ///
    /// Returns an error if the header is unreadable, is corrupt or has another format version.
    pub fn new(snapshot: &'a mut dyn Read) -> io::Result<Self> {
        let mut snapshot = Checksummed { inner: snapshot, crc: 0 };
        let [magic @ .., version] = snapshot.array::<8>()?;
        if &magic != MAGIC {
            return Err(invalid("invalid magic number"));
        }
        if version != VERSION {
            let text = format!(
                "the snapshot has format version {version}, but this binary reads version \
                 {VERSION}; use the binary that wrote it"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }
        let checkpoint = Checkpoint {
            revision: i64::from_le_bytes(snapshot.array()?),
            compacted: i64::from_le_bytes(snapshot.array()?),
            digest: u32::from_le_bytes(snapshot.array()?),
            registry: read_registry(&mut snapshot)?,
            ..Checkpoint::default()
        };
        Ok(Self { snapshot, checkpoint, last: Revision::default(), ended: false })
    }

    /// Returns the snapshot's metadata.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    fn read(&mut self) -> io::Result<Option<(Revision, Record)>> {
        let Some((revision, record)) = read_record(&mut self.snapshot)? else {
            let expected = self.snapshot.crc;
            let stored = u32::from_le_bytes(self.snapshot.array()?);
            // The snapshot's checksum excludes the checksum field itself.
            self.snapshot.crc = expected;
            return if stored == expected { Ok(None) } else { Err(invalid("checksum mismatch")) };
        };
        if revision <= self.last || revision.main > self.checkpoint.revision {
            return Err(invalid("records are out of order"));
        }
        self.last = revision;
        Ok(Some((revision, record)))
    }
}

impl Iterator for SnapshotReader<'_> {
    type Item = io::Result<(Revision, Record)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let read = self.read();
        self.ended = !matches!(read, Ok(Some(_)));
        read.transpose()
    }
}

fn read_registry(snapshot: &mut Checksummed<&mut dyn Read>) -> io::Result<Registry> {
    let length = u32::from_le_bytes(snapshot.array()?) as usize;
    if length > REGISTRY_BYTES_MAX {
        return Err(invalid("the members and leases record is too long"));
    }
    let mut stored = Vec::new();
    snapshot.take(length as u64).read_to_end(&mut stored)?;
    Registry::decode(&stored)
        .map_err(io::Error::other)?
        .ok_or_else(|| invalid("checksum mismatch in the members and leases record"))
}

fn read_record(
    snapshot: &mut Checksummed<&mut dyn Read>,
) -> io::Result<Option<(Revision, Record)>> {
    let length = u32::from_le_bytes(snapshot.array()?) as usize;
    if length == 0 {
        return Ok(None);
    }
    if length > RECORD_BYTES_MAX {
        return Err(invalid("a record is too long"));
    }
    let revision = Revision {
        main: i64::from_le_bytes(snapshot.array()?),
        sub: u32::from_le_bytes(snapshot.array()?),
    };
    let mut stored = Vec::with_capacity(length.min(CHUNK_BYTES));
    snapshot.take(length as u64).read_to_end(&mut stored)?;
    let record = Record::decode(revision, &stored)
        .ok_or_else(|| invalid("checksum mismatch in a record"))?;
    Ok(Some((revision, record)))
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the snapshot is corrupt: {reason}"))
}

/// A reader or writer that computes the CRC-32C of all bytes that pass through it.
struct Checksummed<T> {
    inner: T,
    crc: u32,
}

impl Checksummed<&mut dyn Read> {
    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

impl Read for Checksummed<&mut dyn Read> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.crc = crc32c::crc32c_append(self.crc, &buffer[..count]);
        Ok(count)
    }
}

impl Write for Checksummed<&mut dyn Write> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(buffer)?;
        self.crc = crc32c::crc32c_append(self.crc, &buffer[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
