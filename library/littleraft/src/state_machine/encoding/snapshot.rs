//! The snapshot of a state that serde encodes.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::mem;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::chunks::Chunks;
use super::depth::Depth;
use super::hash::ordered_hash;
use super::{deserialize, serialize};
use crate::state_machine::raw::Snapshot;

/// The nesting limit of a state.
const STATE_DEPTH_MAX: Depth = Depth::new(256);
/// The limits after which [`changes_hash`] makes no further attempt.
const ROUND_TRIPS_MAX: usize = 16;
const ROUND_TRIP_BYTES_MAX: usize = 4 << 20;

/// The snapshot of a [`StateMachine`](crate::StateMachine).
#[derive(Debug)]
pub struct SerdeSnapshot<M> {
    form: Form<M>,
    needs_verification: bool,
}

#[derive(Debug)]
enum Form<M> {
    Encoded(Chunks),
    Copy(M),
    /// A failed verification has consumed the encoding.
    Failed,
}

impl<M: Serialize> SerdeSnapshot<M> {
    /// Encodes the state now.
    pub(crate) fn encode(state: &M, needs_verification: bool) -> io::Result<Self> {
        let mut chunks = Chunks::default();
        encode(state, &mut chunks)?;
        Ok(Self { form: Form::Encoded(chunks), needs_verification })
    }

    /// Returns a snapshot that encodes `copy` when it is written.
    pub(crate) fn from_copy(copy: M, needs_verification: bool) -> Self {
        Self { form: Form::Copy(copy), needs_verification }
    }
}

impl<M: Serialize + DeserializeOwned + Send + 'static> Snapshot for SerdeSnapshot<M> {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        match &mut self.form {
            Form::Copy(state) if !self.needs_verification => encode(state, out),
            Form::Encoded(chunks) if !self.needs_verification => chunks.write_to(out),
            Form::Copy(state) => {
                let mut chunks = Chunks::default();
                encode(state, WhileWritable::new(&mut chunks, out))?;
                // Drop the copy before the verification creates another one.
                self.form = Form::Encoded(chunks);
                self.write_to(out)
            }
            Form::Encoded(chunks) => {
                chunks.write_to(out)?;
                // The encoding is freed as it is decoded, so any further call encodes the result.
                let chunks = mem::take(chunks);
                self.form = Form::Failed;
                *self = Self::from_copy(verify(WhileWritable::new(chunks, out))?, false);
                Ok(())
            }
            Form::Failed => Err(io::Error::other("the snapshot has failed its verification")),
        }
    }
}

fn encode(state: &impl Serialize, out: impl Write) -> io::Result<()> {
    let mut out = BufWriter::new(out);
    serialize(state, &mut out, STATE_DEPTH_MAX)?;
    out.flush()
}

pub(crate) fn decode<M: Serialize + DeserializeOwned>(input: impl Read) -> io::Result<M> {
    deserialize(rmp_serde::Deserializer::new(BufReader::new(input)), STATE_DEPTH_MAX)
}

/// Returns whether the state has another hash once it has been encoded and decoded. A hash table
/// with two entries keeps its order every other time, so a small state is tried several times.
pub(crate) fn changes_hash<M: Serialize + DeserializeOwned>(state: &M) -> bool {
    let hash = ordered_hash(state);
    let mut total_bytes = 0;
    for _ in 0..ROUND_TRIPS_MAX {
        let mut chunks = Chunks::default();
        let encoded = encode(state, &mut chunks);
        total_bytes += chunks.len();
        match encoded.and_then(|()| decode::<M>(chunks)) {
            Ok(copy) if ordered_hash(&copy) != hash => return true,
            Ok(_) if total_bytes < ROUND_TRIP_BYTES_MAX => {}
            _ => break,
        }
    }
    false
}

/// Checks that a snapshot can be decoded, because the log is compacted once it is saved. If the
/// check fails, no checksum is written and the snapshot is discarded.
fn verify<M: Serialize + DeserializeOwned>(input: impl Read) -> io::Result<M> {
    decode(input).map_err(|error| {
        io::Error::other(format!("the serialized state cannot be decoded: {error}"))
    })
}

/// A reader or writer that fails as soon as the snapshot's destination fails, so that a stopping
/// replica can cancel work in memory.
struct WhileWritable<'a, T> {
    inner: T,
    destination: &'a mut dyn Write,
}

impl<'a, T> WhileWritable<'a, T> {
    fn new(inner: T, destination: &'a mut dyn Write) -> Self {
        Self { inner, destination }
    }

    /// Probes the destination with an empty write.
    fn check_destination(&mut self) -> io::Result<()> {
        self.destination.write(&[]).map(drop)
    }
}

impl<T: Read> Read for WhileWritable<'_, T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.check_destination()?;
        self.inner.read(buffer)
    }
}

impl<T: Write> Write for WhileWritable<'_, T> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.check_destination()?;
        self.inner.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verified_snapshot_can_be_written_again() {
        let mut snapshot = SerdeSnapshot::encode(&vec![1_u8, 2], true).unwrap();
        let mut too_short = &mut [0][..];
        snapshot.write_to(&mut too_short).unwrap_err();
        for _ in 0..2 {
            let mut bytes = Vec::new();
            snapshot.write_to(&mut bytes).unwrap();
            assert_eq!(decode::<Vec<u8>>(&bytes[..]).unwrap(), [1, 2]);
        }
    }
}
