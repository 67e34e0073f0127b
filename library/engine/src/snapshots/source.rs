//! Snapshots to send to a follower.

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::sync::mpsc;

use bytes::Bytes;
use littleraft_core::message::{self, Content};
use littleraft_core::{LogId, MemberId, SnapshotMeta};

use crate::raw::Snapshot;
use crate::snapshots::stream::{FullSnapshot, TRAILER_BYTES};
use crate::storage::SnapshotStream;

const BUFFER_BYTES: usize = 256 << 10;

/// A snapshot to send: either a stored file, or a view that is serialized on the fly. Both can
/// resume from any offset after an interruption.
pub struct Source<V> {
    label: SnapshotLabel,
    form: SourceKind<V>,
}

littleraft_core::impl_debug!(Source<V> { label });

/// A snapshot that a follower needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceRequest {
    /// The follower.
    pub to: MemberId,
    /// The id to assign if a new snapshot has to be created.
    pub number: u64,
    /// The minimum index that the snapshot must cover.
    pub index_min: u64,
    /// A snapshot to avoid, because sending it failed.
    pub except: Option<LogId>,
}

/// The snapshot metadata that every chunk carries.
#[derive(Clone, Debug)]
pub struct SnapshotLabel {
    base: SnapshotMeta,
    content: Content,
}

/// A handle for requesting a snapshot's chunks from another thread. Dropping it ends the transfer.
#[derive(Debug)]
pub struct ChunkReader {
    /// The snapshot's metadata.
    pub label: SnapshotLabel,
    /// The channel for the offsets of requested chunks.
    pub offsets: mpsc::Sender<u64>,
}

impl ChunkReader {
    /// Requests the chunk that starts at `offset`.
    pub fn read(&self, offset: u64) {
        // If the reader thread has exited, it has already reported the error.
        let _ = self.offsets.send(offset);
    }
}

enum SourceKind<V> {
    Stored(Box<dyn SnapshotStream>),
    Streamed(FullSnapshot<V>),
}

impl<V: Snapshot> Source<V> {
    /// Creates a source from a stored snapshot.
    ///
    /// # Errors
    ///
    /// Returns any error from the stream.
    pub fn kept(base: SnapshotMeta, mut stream: Box<dyn SnapshotStream>) -> io::Result<Self> {
        // Use the checksum that is stored in the trailer. A CRC computed over the whole file,
        // including the trailer, would be the same for every snapshot.
        let mut trailer = [0; TRAILER_BYTES];
        let place = stream.seek(SeekFrom::End(-(TRAILER_BYTES as i64)))?;
        stream.read_exact(&mut trailer)?;
        let content = Content::Stored {
            length: place + TRAILER_BYTES as u64,
            checksum: u32::from_le_bytes(trailer),
        };
        Ok(Self {
            label: SnapshotLabel { base, content },
            form: SourceKind::Stored(stream),
        })
    }

    /// Creates a source from a view. `number` must be unique among this replica's snapshots.
    pub fn made(base: SnapshotMeta, number: u64, view: FullSnapshot<V>) -> Self {
        let content = Content::Streamed(number);
        Self {
            label: SnapshotLabel { base, content },
            form: SourceKind::Streamed(view),
        }
    }

    /// Returns the metadata that every chunk carries.
    pub fn label(&self) -> &SnapshotLabel {
        &self.label
    }

    /// Writes the snapshot from `offset` to its end.
    ///
    /// # Errors
    ///
    /// Fails if reading or writing fails, or if the snapshot ends before `offset`.
    pub fn write_from(&mut self, offset: u64, out: &mut dyn Write) -> io::Result<()> {
        match &mut self.form {
            SourceKind::Stored(stream) => {
                stream.seek(SeekFrom::Start(offset))?;
                io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, stream), out)?;
            }
            SourceKind::Streamed(view) => {
                let mut rest = SkipWriter { skip: offset, out };
                view.write_to(&mut rest)?;
                if rest.skip > 0 {
                    return Err(io::Error::other(
                        "the offset is beyond the end of the snapshot",
                    ));
                }
            }
        }
        Ok(())
    }
}

impl SnapshotLabel {
    /// Returns the position and membership that the snapshot covers.
    pub fn base(&self) -> &SnapshotMeta {
        &self.base
    }

    /// Returns whether the chunk belongs to this snapshot.
    pub fn is_of(&self, chunk: &message::InstallSnapshot) -> bool {
        (&self.base, self.content) == (&chunk.base, chunk.content)
    }

    /// Creates a chunk of this snapshot, without a message number. An empty chunk is a probe for
    /// the follower's offset.
    pub fn chunk(&self, offset: u64, data: Bytes, done: bool) -> message::InstallSnapshot {
        message::InstallSnapshot {
            number: 0,
            base: self.base.clone(),
            content: self.content,
            offset,
            data,
            done,
        }
    }
}

/// A writer that discards the first `skip` bytes.
struct SkipWriter<'a> {
    skip: u64,
    out: &'a mut dyn Write,
}

impl Write for SkipWriter<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.skip == 0 {
            return self.out.write(data);
        }
        // Flush on every write, so that `out` can cancel the snapshot by returning an error even
        // while the data is being skipped and nothing is written to `out`.
        self.out.flush()?;
        let count = self.skip.min(data.len() as u64);
        self.skip -= count;
        Ok(count as usize)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
