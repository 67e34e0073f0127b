//! The snapshot stream format, which ends in a checksum.

use std::io::{self, Read, Write};

use bytes::Bytes;
use littleraft_core::Codec;

use crate::runtime::panics::contain_panic;
use crate::state_machine::raw::{RawStateMachine, Snapshot};
use crate::state_machine::session::table::Sessions;

/// The magic number at the start of a stream, which includes the format version.
const MAGIC: [u8; 4] = *b"LRS7";
/// The size of the checksum at the end of a stream.
pub(crate) const TRAILER_BYTES: usize = 4;
/// The size of one read from a stream.
const READ_BYTES: usize = 64 << 10;

/// A view of the whole replicated state.
///
/// The stream consists of a magic number, the length of the sessions, the sessions, the state
/// machine's bytes, and a CRC-32C of all preceding bytes for end-to-end verification. Saved and
/// sent snapshots use the same format.
#[derive(Debug)]
pub struct FullSnapshot<V> {
    /// The encoded sessions.
    pub sessions: Bytes,
    /// The state machine's view.
    pub view: V,
}

impl<V: Snapshot> Snapshot for FullSnapshot<V> {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let mut checksummed = crc32c::Crc32cWriter::new(&mut *out);
        checksummed.write_all(&MAGIC)?;
        checksummed.write_all(&(self.sessions.len() as u32).to_le_bytes())?;
        checksummed.write_all(&self.sessions)?;
        contain_panic("write_to", || self.view.write_to(&mut checksummed))??;
        let checksum = checksummed.crc32c();
        out.write_all(&checksum.to_le_bytes())?;
        out.flush()
    }
}

/// Restores the state machine from a [`FullSnapshot`] stream, and returns the sessions.
///
/// # Errors
///
/// Fails if the stream is corrupt, unreadable or of another version, or if the state machine fails.
/// The state machine must not be used afterwards.
pub(crate) fn restore<M: RawStateMachine>(
    machine: &mut M,
    stream: impl Read + Send + 'static,
) -> io::Result<Sessions> {
    let (sessions, ()) = read_with(stream, |state| machine.restore(state))?;
    Ok(sessions)
}

/// Reads and verifies a [`FullSnapshot`] stream. Returns the sessions, and the result of calling
/// `read` on the state machine's bytes.
///
/// If the stream fails, its error is returned unchanged.
pub fn read_with<T>(
    stream: impl Read + Send + 'static,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<(Sessions, T)> {
    let mut stream = TrailerReader::new(Box::new(stream));
    // Only an intact stream can have another format.
    let sessions = read_sessions(&mut stream).or_else(|error| stream.verify().and(Err(error)));
    let parsed = sessions.and_then(|sessions| {
        let state = read(&mut stream)?;
        stream.verify()?;
        Ok((sessions, state))
    });
    // Prefer the stream's own error, because a parser may ignore a failed read or report it as
    // corruption.
    stream.failure.map_or(parsed, Err)
}

fn read_sessions(stream: &mut dyn Read) -> io::Result<Sessions> {
    let mut magic = [0; 4];
    let mut length = [0; 4];
    stream.read_exact(&mut magic)?;
    if magic != MAGIC {
        return Err(unsupported("the snapshot has another format version"));
    }
    stream.read_exact(&mut length)?;
    let length = u64::from(u32::from_le_bytes(length));
    let mut sessions = Vec::new();
    stream.take(length).read_to_end(&mut sessions)?;
    Sessions::from_bytes(sessions.into()).map_err(|error| {
        unsupported(&format!("the snapshot has sessions that cannot be decoded ({error})"))
    })
}

fn unsupported(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("{text}; use the binary that wrote it"))
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// A reader that withholds the trailing checksum of a stream.
struct TrailerReader {
    stream: Box<dyn Read + Send>,
    /// Buffered input, whose last four bytes may be the trailer.
    buffer: Vec<u8>,
    at: usize,
    ended: bool,
    /// The error that the stream returned, if any. The stream is not read again after an error.
    failure: Option<io::Error>,
    checksum: u32,
}

impl TrailerReader {
    fn new(stream: Box<dyn Read + Send>) -> Self {
        Self { stream, buffer: Vec::new(), at: 0, ended: false, failure: None, checksum: 0 }
    }

    /// Reads to the end and verifies the checksum.
    fn verify(&mut self) -> io::Result<()> {
        io::copy(self, &mut io::sink())?;
        let trailer: Option<[u8; TRAILER_BYTES]> = self.buffer[self.at..].try_into().ok();
        if trailer == Some(self.checksum.to_le_bytes()) {
            Ok(())
        } else {
            Err(invalid("the snapshot is corrupt: checksum mismatch"))
        }
    }

    fn fill(&mut self) {
        self.buffer.drain(..self.at);
        self.at = 0;
        let buffered = self.buffer.len();
        self.buffer.resize(buffered + READ_BYTES, 0);
        let read = self.stream.read(&mut self.buffer[buffered..]);
        self.buffer.truncate(buffered + read.as_ref().unwrap_or(&0));
        match read {
            Ok(count) => self.ended = count == 0,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => self.failure = Some(error),
        }
    }
}

impl Read for TrailerReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.buffer.len() - self.at <= TRAILER_BYTES && !self.ended {
            match &self.failure {
                Some(error) => return Err(io::Error::new(error.kind(), error.to_string())),
                None => self.fill(),
            }
        }
        let count = (self.buffer.len() - self.at).saturating_sub(TRAILER_BYTES).min(out.len());
        out[..count].copy_from_slice(&self.buffer[self.at..self.at + count]);
        self.checksum = crc32c::crc32c_append(self.checksum, &out[..count]);
        self.at += count;
        Ok(count)
    }
}

/// Returns whether a stream with this CRC-32C is intact. The CRC-32C of any data followed by its
/// own CRC-32C is a constant.
pub(crate) fn is_intact(checksum: u32) -> bool {
    checksum == 0x4867_4bc7
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;
    use crate::Context;
    use crate::raw::{Encoding, InMemory};

    /// A state machine that stores the bytes it is restored from.
    #[derive(Default)]
    struct Buffer(Vec<u8>);

    impl RawStateMachine for Buffer {
        type Kind = InMemory;
        type Command = Bytes;
        type Response = ();
        type Snapshot = Vec<u8>;

        const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

        fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<()> {
            Ok(())
        }
        fn snapshot(&self) -> io::Result<Vec<u8>> {
            Ok(self.0.clone())
        }
        fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
            self.0.clear();
            snapshot.read_to_end(&mut self.0).map(|_| ())
        }
    }

    fn sessions() -> Sessions {
        let mut sessions = Sessions::default();
        sessions.register(7, 7, 1);
        sessions
    }

    fn stream(data: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut snapshot = FullSnapshot { sessions: sessions().to_bytes(), view: data.to_vec() };
        snapshot.write_to(&mut out).expect("writing to memory should succeed");
        out
    }

    fn read_back(stream: Vec<u8>) -> io::Result<(Vec<u8>, Sessions)> {
        let mut machine = Buffer::default();
        let sessions = restore(&mut machine, Box::new(Cursor::new(stream)))?;
        Ok((machine.0, sessions))
    }

    #[test]
    fn snapshot_round_trips() {
        for bytes in [0, 1, 4, 5, 70_000, 200_000] {
            let data: Vec<u8> = (0..bytes).map(|i| i as u8).collect();
            let back = read_back(stream(&data)).expect("snapshot should be intact");
            assert_eq!(back, (data, sessions()));
        }
    }

    #[test]
    fn bit_flip_and_truncation_are_detected() {
        let intact_stream = stream(b"some state");
        for at in 0..intact_stream.len() {
            let mut bad = intact_stream.clone();
            bad[at] ^= 1;
            assert!(read_back(bad).is_err(), "byte {at}");
            assert!(read_back(intact_stream[..at].to_vec()).is_err(), "truncated at {at}");
        }
    }

    #[test]
    fn only_a_checksum_mismatch_is_reported_as_corruption() {
        // The first byte of the magic number, and that of the sessions.
        for at in [0, 8] {
            let mut changed = stream(b"some state");
            changed[at] = 0xf5;
            let error = read_back(changed.clone()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(error.to_string().contains("corrupt"), "{error}");

            let (content, trailer) = changed.split_last_chunk_mut().unwrap();
            *trailer = crc32c::crc32c(content).to_le_bytes();
            let error = read_back(changed).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::Unsupported);
            assert!(error.to_string().contains("use the binary that wrote"), "{error}");
        }
    }

    /// Fails once, and is empty afterwards.
    struct FailOnce(Option<io::ErrorKind>);

    impl Read for FailOnce {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            self.0.take().map_or(Ok(0), |kind| Err(kind.into()))
        }
    }

    /// Returns a snapshot stream that fails once, for each possible offset of the failure.
    fn failing_streams(kind: io::ErrorKind) -> impl Iterator<Item = impl Read + Send> {
        let intact = stream(b"some state");
        (0..=intact.len()).map(move |at| {
            let [head, tail] =
                [&intact[..at], &intact[at..]].map(|part| Cursor::new(part.to_vec()));
            head.chain(FailOnce(Some(kind))).chain(tail)
        })
    }

    #[test]
    fn read_error_is_not_reported_as_corruption() {
        for stream in failing_streams(io::ErrorKind::TimedOut) {
            let parsed = read_with(stream, |state| {
                io::copy(state, &mut io::sink()).map_err(|_| invalid("corrupted"))
            });
            let error = parsed.expect_err("read should fail");
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        }
    }

    #[test]
    fn interrupted_read_does_not_alter_the_state() {
        for stream in failing_streams(io::ErrorKind::Interrupted) {
            let mut machine = Buffer::default();
            restore(&mut machine, stream).expect("interrupted read should be retried");
            assert_eq!(machine.0, b"some state");
        }
    }
}
