//! Snapshots to send to a follower.

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::sync::mpsc;

use bytes::Bytes;
use little_raft_core::Base;
use little_raft_core::message::{self, Content};

use crate::raw::Snapshot;
use crate::snapshots::pieces::{FullSnapshot, TRAILER_BYTES};
use crate::storage::SnapshotStream;

const BUFFER_BYTES: usize = 256 << 10;

/// A snapshot that is kept, or a view that is written out as it is sent. Both can be sent from anywhere on, as often as
/// followers break off.
pub struct Source<V> {
    label: Label,
    form: Form<V>,
}

/// The description of a snapshot that each of its pieces carries.
#[derive(Clone, Debug)]
pub struct Label {
    base: Base,
    content: Content,
}

/// Asks another thread for the pieces of one snapshot. That ends when this is dropped.
pub struct PieceReader {
    /// The snapshot.
    pub label: Label,
    /// Takes the offset of each piece that is wanted.
    pub offsets: mpsc::Sender<u64>,
}

impl PieceReader {
    /// Asks for the piece that begins at `offset`.
    pub fn read(&self, offset: u64) {
        // A reader that has ended has said why.
        let _ = self.offsets.send(offset);
    }
}

enum Form<V> {
    Kept(Box<dyn SnapshotStream>),
    Made(FullSnapshot<V>),
}

impl<V: Snapshot> Source<V> {
    /// A snapshot that is kept.
    ///
    /// # Errors
    /// The errors of the stream.
    pub fn kept(base: Base, mut stream: Box<dyn SnapshotStream>) -> io::Result<Self> {
        // Not a checksum of all its bytes, which end in their own: that is the same for all contents.
        let mut trailer = [0; TRAILER_BYTES];
        let place = stream.seek(SeekFrom::End(-(TRAILER_BYTES as i64)))?;
        stream.read_exact(&mut trailer)?;
        let content = Content::Stored {
            length: place + TRAILER_BYTES as u64,
            checksum: u32::from_le_bytes(trailer),
        };
        Ok(Self {
            label: Label { base, content },
            form: Form::Kept(stream),
        })
    }

    /// A view, with a number that no other snapshot of this replica has.
    pub fn made(base: Base, number: u64, view: FullSnapshot<V>) -> Self {
        let content = Content::Streamed(number);
        Self {
            label: Label { base, content },
            form: Form::Made(view),
        }
    }

    /// The description that each piece carries.
    pub fn label(&self) -> &Label {
        &self.label
    }

    /// Writes all from `offset` on.
    ///
    /// # Errors
    /// The errors of reading and of `out`; and if the snapshot ends before `offset`.
    pub fn write_from(&mut self, offset: u64, out: &mut dyn Write) -> io::Result<()> {
        match &mut self.form {
            Form::Kept(stream) => {
                stream.seek(SeekFrom::Start(offset))?;
                io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, stream), out)?;
            }
            Form::Made(view) => {
                let mut rest = Rest { skip: offset, out };
                view.write_to(&mut rest)?;
                if rest.skip > 0 {
                    return Err(io::Error::other("more was asked for than there is"));
                }
            }
        }
        Ok(())
    }
}

impl Label {
    /// The position and membership that the snapshot covers.
    pub fn base(&self) -> &Base {
        &self.base
    }

    /// Whether this is a piece of it.
    pub fn is_of(&self, piece: &message::InstallSnapshot) -> bool {
        (&self.base, self.content) == (&piece.base, piece.content)
    }

    /// A piece of it, without a number. If it has no data, it asks how much of the snapshot the follower has.
    pub fn piece(&self, offset: u64, data: Bytes, done: bool) -> message::InstallSnapshot {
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

/// Passes on what comes after the first so many bytes.
struct Rest<'a> {
    skip: u64,
    out: &'a mut dyn Write,
}

impl Write for Rest<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.skip == 0 {
            return self.out.write(data);
        }
        // Lets `out` cancel the snapshot, although it receives no data yet.
        self.out.flush()?;
        let count = self.skip.min(data.len() as u64);
        self.skip -= count;
        Ok(count as usize)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
