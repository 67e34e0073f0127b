//! The flight recorder, which wraps the Raft core and records its inputs and outputs.
//! `littleraft-tools` replays the recording.

use std::mem;
use std::ops::Deref;

use bytes::{BufMut, Bytes, BytesMut};
use little_raft_core::Format::Record;
use little_raft_core::{Codec, Input, Now, Outputs, Raft};

/// The minimum size of a recording file. Each file starts with a copy of the core's state, so that
/// older files can be deleted.
const CHUNK_BYTES: usize = 8 << 20;
/// How long recording pauses after a chunk was lost, in nanoseconds. Each new recording starts with
/// a copy of the core's state, so the pause limits how often that state is copied.
const GAP: u64 = 1_000_000_000;
/// The approximate interval at which chunks are emitted, in nanoseconds. If the process is killed,
/// the current chunk is lost.
const DELAY: u64 = 20_000_000;

/// A chunk of the flight recording.
#[derive(Debug)]
pub struct RecordingChunk {
    /// Whether this is the first chunk of a recording file.
    pub begins_chunk: bool,
    /// The encoded frames.
    pub bytes: Bytes,
}

/// The Raft core with a flight recorder. All mutation goes through this wrapper.
pub struct RecordedRaft {
    raft: Raft,
    recorder: Option<Recorder>,
    /// The time at which recording resumes if it is paused.
    begins_at: Option<u64>,
}

impl RecordedRaft {
    /// Wraps the core. Nothing is recorded until [`record`](Self::record) is called.
    pub fn new(raft: Raft) -> Self {
        Self {
            raft,
            recorder: None,
            begins_at: None,
        }
    }

    /// Starts a new recording from the current state.
    pub fn record(&mut self, now: Now) {
        self.recorder = Some(Recorder::begin(now, &self.raft));
    }

    /// Ends the recording because a chunk was lost. A new recording starts after a short delay.
    pub fn lose_record(&mut self, now: Now) {
        self.recorder = None;
        self.begins_at = Some(now.monotonic + GAP);
    }

    /// Records the input and calls [`Raft::step`].
    pub fn step(&mut self, now: Now, input: Input) {
        if let Some(recorder) = &mut self.recorder {
            recorder.add(Frame::INPUT, now, |out| input.encode_as(Record, out));
        }
        self.raft.step(now, input);
    }

    /// Calls [`Raft::outputs`] and records their checksum.
    pub fn outputs(&mut self, now: Now) -> Outputs {
        let outputs = self.raft.outputs(now);
        if let Some(recorder) = &mut self.recorder {
            let sum = sum(&outputs, &mut recorder.scratch);
            recorder.add(Frame::OUTPUTS, now, |out| sum.encode_as(Record, out));
        }
        outputs
    }

    /// Takes the next chunk if one is due. Call it after [`outputs`](Self::outputs).
    pub fn take_record(&mut self, now: Now) -> Option<RecordingChunk> {
        if self.recorder.is_none() && crate::is_due(self.begins_at, now) {
            self.record(now);
        }
        let recorder = self.recorder.as_mut()?;
        if now.monotonic < recorder.due_at {
            return None;
        }
        let recording = RecordingChunk {
            begins_chunk: recorder.begins_chunk,
            bytes: recorder.out.split().freeze(),
        };
        recorder.chunk_bytes += recording.bytes.len();
        (recorder.begins_chunk, recorder.due_at) = (false, now.monotonic + DELAY);
        // Each file starts with a copy of the state, so use larger files for a large state.
        // Otherwise those copies would make up most of the recording.
        if recorder.chunk_bytes >= recorder.state_bytes + CHUNK_BYTES.max(recorder.state_bytes) {
            self.record(now);
        }
        Some(recording)
    }
}

impl Deref for RecordedRaft {
    type Target = Raft;

    fn deref(&self) -> &Raft {
        &self.raft
    }
}

struct Recorder {
    out: BytesMut,
    /// A buffer for computing the checksum of outputs.
    scratch: BytesMut,
    /// The time of the last frame. Frame times are delta-encoded.
    last: Now,
    due_at: u64,
    begins_chunk: bool,
    /// The size of the current recording file. `state_bytes` is the size of the copy of the core's
    /// state at the start of that file.
    chunk_bytes: usize,
    state_bytes: usize,
}

impl Recorder {
    fn begin(now: Now, raft: &Raft) -> Self {
        let mut recorder = Self {
            out: BytesMut::new(),
            scratch: BytesMut::new(),
            last: Now::default(),
            due_at: 0,
            begins_chunk: true,
            chunk_bytes: 0,
            state_bytes: 0,
        };
        recorder.add(Frame::STATE, now, |out| raft.encode_as(Record, out));
        recorder.state_bytes = recorder.out.len();
        recorder
    }

    fn add(&mut self, kind: u8, now: Now, write: impl FnOnce(&mut BytesMut)) {
        self.out.put_u8(kind);
        let last = mem::replace(&mut self.last, now);
        now.monotonic
            .wrapping_sub(last.monotonic)
            .encode_as(Record, &mut self.out);
        now.wall
            .wrapping_sub(last.wall)
            .encode_as(Record, &mut self.out);
        write(&mut self.out);
    }
}

/// One recorded step of a replica.
pub enum Frame {
    /// The core's state at the start of a recording file.
    State(Box<Raft>),
    /// An input to the core.
    Input(Input),
    /// The checksum of the core's outputs.
    Outputs(u32),
}

impl Frame {
    const STATE: u8 = 0;
    const INPUT: u8 = 1;
    const OUTPUTS: u8 = 2;

    /// Decodes the next frame and its time from the front of `chunk`. `last` is the time of the
    /// previous frame, or zero for the first. Returns `None` at the end, or at a frame that was
    /// truncated by a crash.
    pub fn take(chunk: &mut Bytes, last: Now) -> Option<(Now, Self)> {
        let kind = u8::decode_as(Record, chunk).ok()?;
        let now = Now {
            monotonic: last
                .monotonic
                .wrapping_add(u64::decode_as(Record, chunk).ok()?),
            wall: last.wall.wrapping_add(u64::decode_as(Record, chunk).ok()?),
        };
        let frame = match kind {
            Self::STATE => Self::State(Box::new(Raft::decode_as(Record, chunk).ok()?)),
            Self::INPUT => Self::Input(Input::decode_as(Record, chunk).ok()?),
            Self::OUTPUTS => Self::Outputs(u32::decode_as(Record, chunk).ok()?),
            _ => return None,
        };
        Some((now, frame))
    }
}

/// Returns the checksum of `outputs` as it is stored in a recording. `scratch` is overwritten.
pub fn sum(outputs: &Outputs, scratch: &mut BytesMut) -> u32 {
    scratch.clear();
    outputs.encode_as(Record, scratch);
    crc32c::crc32c(scratch)
}
