//! The whole store as a stream of bytes, for replicas that lag too far behind.
//!
//! The format: magic, revision, compacted revision, history checksum, length and encoded form of the members'
//! attributes and the leases; then each record as length, revision, encoded form; then a zero length and the CRC-32C of everything
//! before it. Integers are little-endian.

use std::io::{self, Read, Write};

use little_raft::raw::Snapshot;

use super::disk::DiskView;
use super::point::Point;
use super::record::{Record, Revision};
use super::registry::Registry;
use super::state::State;

const MAGIC: &[u8; 8] = b"lr-kv\0\0\x02";
/// The most bytes of members' attributes and leases: some ten million leases.
const REGISTRY_BYTES_MAX: usize = 256 << 20;
/// The most bytes of a record. It is far above any request limit, and guards the allocation.
const RECORD_BYTES_MAX: usize = 1 << 30;
/// Records are written to disk in portions of this size.
const PORTION_BYTES: usize = 4 << 20;

/// A consistent view of the store.
pub struct StoreView {
    view: DiskView,
    /// The records that weren't on disk yet.
    recent: Vec<(Revision, Record)>,
    revision: i64,
    compacted: i64,
    history: u32,
    registry: Registry,
    /// The bytes of its records, except those that are compacted and still in the file.
    bytes: u64,
}

impl StoreView {
    /// Returns a view of what is committed, without the batch that may be under way.
    pub(super) fn committed(state: &State, view: DiskView) -> Self {
        let committed = &state.committed;
        let recent = state.recent.iter();
        let recent = recent.take_while(|(written, _)| written.main <= committed.revision);
        Self {
            view,
            recent: recent.cloned().collect(),
            revision: committed.revision,
            compacted: committed.compacted,
            history: committed.history,
            registry: committed.registry.clone(),
            bytes: state.bytes,
        }
    }

    /// Returns about how many bytes the view has.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the newest revision of the view.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    pub(super) fn new(state: &State, view: DiskView) -> Self {
        Self {
            view,
            recent: state.recent.iter().cloned().collect(),
            revision: state.revision,
            compacted: state.compacted,
            history: state.history,
            registry: state.registry(),
            bytes: state.bytes,
        }
    }

    fn each(&self, each: &mut dyn FnMut(Revision, &Record) -> io::Result<()>) -> io::Result<()> {
        let first_recent = self.recent.first().map(|(revision, _)| *revision);
        for record in self.view.records()? {
            let (revision, record) = record?;
            // A record can be in the file and in memory, until memory has dropped it.
            if first_recent.is_none_or(|first| revision < first) {
                each(revision, &record)?;
            }
        }
        self.recent
            .iter()
            .try_for_each(|(revision, record)| each(*revision, record))
    }
}

impl Snapshot for StoreView {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let mut out = Summed { inner: out, crc: 0 };
        out.write_all(MAGIC)?;
        out.write_all(&self.revision.to_le_bytes())?;
        out.write_all(&self.compacted.to_le_bytes())?;
        out.write_all(&self.history.to_le_bytes())?;
        let registry = self.registry.encode();
        out.write_all(&(registry.len() as u32).to_le_bytes())?;
        out.write_all(&registry)?;
        let mut stored = Vec::new();
        self.each(&mut |revision, record| {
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

/// Builds the state of these records, oldest first, and of `point` with all that belongs to them. Gives the records to `write`, some
/// at a time.
pub(super) fn fill(
    point: Point,
    records: impl Iterator<Item = io::Result<(Revision, Record)>>,
    mut write: impl FnMut(&[(Revision, Record)]) -> io::Result<()>,
) -> io::Result<State> {
    let mut state = State::at(point);
    let mut portion = Vec::new();
    let mut portion_bytes = 0;
    for stored in records {
        let (revision, record) = stored?;
        portion_bytes += record.bytes();
        state.insert(revision, &record);
        portion.push((revision, record));
        if portion_bytes >= PORTION_BYTES {
            write(&portion)?;
            portion.clear();
            portion_bytes = 0;
        }
    }
    write(&portion)?;
    Ok(state)
}

/// A summary of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The CRC-32C of the snapshot.
    pub hash: u32,
    /// The newest revision.
    pub revision: i64,
    /// The number of key versions in it.
    pub records: u64,
}

/// Reads a snapshot to its end, and checks all of it.
///
/// # Errors
/// If it can't be read, or is damaged.
pub fn summary(snapshot: &mut dyn Read) -> io::Result<Summary> {
    let mut reader = SnapshotReader::begin(snapshot)?;
    let revision = reader.point.revision;
    let mut records = 0;
    for record in &mut reader {
        record?;
        records += 1;
    }
    Ok(Summary {
        hash: reader.snapshot.crc,
        revision,
        records,
    })
}

/// Reads a snapshot: first all that belongs to its records, then the records, oldest first. After the last one, it checks
/// the checksum. Nothing follows an error.
pub struct SnapshotReader<'a> {
    snapshot: Summed<&'a mut dyn Read>,
    point: Point,
    newest: Revision,
    ended: bool,
}

impl<'a> SnapshotReader<'a> {
    /// Reads a snapshot up to its records.
    ///
    /// # Errors
    /// If it can't be read, or is damaged.
    pub fn begin(snapshot: &'a mut dyn Read) -> io::Result<Self> {
        let mut snapshot = Summed {
            inner: snapshot,
            crc: 0,
        };
        let magic = snapshot.array::<8>()?;
        if &magic != MAGIC {
            return Err(invalid("it doesn't begin like a snapshot of this store"));
        }
        let point = Point {
            revision: i64::from_le_bytes(snapshot.array()?),
            compacted: i64::from_le_bytes(snapshot.array()?),
            history: u32::from_le_bytes(snapshot.array()?),
            registry: read_registry(&mut snapshot)?,
            ..Point::default()
        };
        Ok(Self {
            snapshot,
            point,
            newest: Revision::default(),
            ended: false,
        })
    }

    /// Returns all that belongs to the records.
    pub fn point(&self) -> &Point {
        &self.point
    }

    fn read(&mut self) -> io::Result<Option<(Revision, Record)>> {
        let Some((revision, record)) = read_record(&mut self.snapshot)? else {
            let expected = self.snapshot.crc;
            let stored = u32::from_le_bytes(self.snapshot.array()?);
            // The checksum of the snapshot is that of all before it.
            self.snapshot.crc = expected;
            return match stored == expected {
                true => Ok(None),
                false => Err(invalid("its checksum is wrong")),
            };
        };
        if revision <= self.newest || revision.main > self.point.revision {
            return Err(invalid("its records are out of order"));
        }
        self.newest = revision;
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

fn read_registry(snapshot: &mut Summed<&mut dyn Read>) -> io::Result<Registry> {
    let length = u32::from_le_bytes(snapshot.array()?) as usize;
    if length > REGISTRY_BYTES_MAX {
        return Err(invalid("its record of members and leases is too long"));
    }
    let mut stored = Vec::new();
    snapshot.take(length as u64).read_to_end(&mut stored)?;
    Registry::decode(&stored)
        .ok_or_else(|| invalid("its record of members and leases has a wrong checksum"))
}

fn read_record(snapshot: &mut Summed<&mut dyn Read>) -> io::Result<Option<(Revision, Record)>> {
    let length = u32::from_le_bytes(snapshot.array()?) as usize;
    if length == 0 {
        return Ok(None);
    }
    if length > RECORD_BYTES_MAX {
        return Err(invalid("one of its records is too long"));
    }
    let revision = Revision {
        main: i64::from_le_bytes(snapshot.array()?),
        sub: u32::from_le_bytes(snapshot.array()?),
    };
    let mut stored = Vec::with_capacity(length.min(PORTION_BYTES));
    snapshot.take(length as u64).read_to_end(&mut stored)?;
    let record = Record::decode(revision, &stored)
        .ok_or_else(|| invalid("one of its records has a wrong checksum"))?;
    Ok(Some((revision, record)))
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the snapshot is damaged: {what}"),
    )
}

/// A reader or writer that computes the CRC-32C of all bytes that pass through it.
struct Summed<T> {
    inner: T,
    crc: u32,
}

impl Summed<&mut dyn Read> {
    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

impl Read for Summed<&mut dyn Read> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.crc = crc32c::crc32c_append(self.crc, &buffer[..count]);
        Ok(count)
    }
}

impl Write for Summed<&mut dyn Write> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(buffer)?;
        self.crc = crc32c::crc32c_append(self.crc, &buffer[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
