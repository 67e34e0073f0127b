//! The snapshot of a state that serde encodes.

use std::io::{self, Read, Write};
use std::mem;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::chunks::Chunks;
use super::depth::{STATE_DEPTH_MAX, on_state_stack};
use super::hash::ordered_hash;
use super::input::Input;
use super::read::Reader;
use super::write::{Format, write};
use crate::state_machine::raw::Snapshot;

/// The limits after which [`changes_hash`] makes no further attempt.
const ROUND_TRIPS_MAX: usize = 16;
const ROUND_TRIP_BYTES_MAX: usize = 4 << 20;

/// The snapshot of a [`StateMachine`](crate::StateMachine).
#[derive(Debug)]
pub struct SerdeSnapshot<M> {
    form: Form<M>,
    format: Format,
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
    pub(crate) fn encode(state: &M, format: Format, needs_verification: bool) -> io::Result<Self> {
        let mut chunks = Chunks::default();
        encode(state, format, &mut chunks)?;
        Ok(Self { form: Form::Encoded(chunks), format, needs_verification })
    }

    /// Returns a snapshot that encodes `copy` when it is written.
    pub(crate) fn from_copy(copy: M, format: Format, needs_verification: bool) -> Self {
        Self { form: Form::Copy(copy), format, needs_verification }
    }

    pub(crate) fn skip_verification(&mut self) {
        self.needs_verification = false;
    }
}

impl<M: Serialize + DeserializeOwned + Send + 'static> Snapshot for SerdeSnapshot<M> {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        match &mut self.form {
            Form::Copy(state) if !self.needs_verification => encode(state, self.format, out),
            Form::Encoded(chunks) if !self.needs_verification => chunks.write_to(out),
            Form::Copy(state) => {
                let mut chunks = Chunks::default();
                encode(state, self.format, &mut WhileWritable::new(&mut chunks, out))?;
                // Drop the copy before the verification creates another one.
                self.form = Form::Encoded(chunks);
                self.write_to(out)
            }
            Form::Encoded(chunks) => {
                chunks.write_to(out)?;
                // The encoding is freed as it is decoded, so any further call encodes the result.
                let chunks = mem::take(chunks);
                self.form = Form::Failed;
                let copy = verify(&mut WhileWritable::new(chunks, out), self.format)?;
                *self = Self::from_copy(copy, self.format, false);
                Ok(())
            }
            Form::Failed => Err(io::Error::other("the snapshot has failed its verification")),
        }
    }
}

fn encode(state: &impl Serialize, format: Format, out: &mut dyn Write) -> io::Result<()> {
    let rest = on_state_stack(|| write(state, Some(out), format, STATE_DEPTH_MAX))?;
    out.write_all(&rest)
}

pub(crate) fn decode<M: Serialize + DeserializeOwned>(
    input: &mut dyn Read,
    format: Format,
) -> io::Result<M> {
    on_state_stack(|| Reader::new(Input::new(&[], Some(input)), format, STATE_DEPTH_MAX).read())
}

/// Returns whether the state has another hash once it has been encoded and decoded. A hash table
/// with two entries keeps its order every other time, so a small state is tried several times.
pub(crate) fn changes_hash<M: Serialize + DeserializeOwned>(state: &M) -> bool {
    let hash = ordered_hash(state);
    let mut total_bytes = 0;
    for _ in 0..ROUND_TRIPS_MAX {
        let mut chunks = Chunks::default();
        let encoded = encode(state, Format::V0_5, &mut chunks);
        total_bytes += chunks.len();
        match encoded.and_then(|()| decode::<M>(&mut chunks, Format::V0_5)) {
            Ok(copy) if ordered_hash(&copy) != hash => return true,
            Ok(_) if total_bytes < ROUND_TRIP_BYTES_MAX => {}
            _ => break,
        }
    }
    false
}

/// Checks that a snapshot can be decoded, because the log is compacted once it is saved. If the
/// check fails, no checksum is written and the snapshot is discarded.
fn verify<M: Serialize + DeserializeOwned>(input: &mut dyn Read, format: Format) -> io::Result<M> {
    decode(input, format).map_err(|error| {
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
    use std::collections::HashSet;

    use serde::Deserialize;

    use super::*;

    #[test]
    fn verified_snapshot_can_be_written_again() {
        let mut snapshot = SerdeSnapshot::encode(&vec![1_u8, 2], Format::V0_5, true).unwrap();
        let mut too_short = &mut [0][..];
        snapshot.write_to(&mut too_short).unwrap_err();
        for _ in 0..2 {
            let mut bytes = Vec::new();
            snapshot.write_to(&mut bytes).unwrap();
            assert_eq!(decode::<Vec<u8>>(&mut &bytes[..], Format::V0_5).unwrap(), [1, 2]);
        }
    }

    /// One attempt would miss every other table.
    #[test]
    fn order_of_a_small_hash_table_is_found_to_be_unstable() {
        #[derive(Clone, Serialize, Deserialize)]
        #[serde(into = "Vec<u8>")]
        struct Keys(HashSet<u8>);

        impl From<Keys> for Vec<u8> {
            fn from(keys: Keys) -> Self {
                keys.0.into_iter().collect()
            }
        }

        let found = (0..100).filter(|_| changes_hash(&Keys([1, 2].into()))).count();
        assert!(found >= 90, "{found}");
    }
}
