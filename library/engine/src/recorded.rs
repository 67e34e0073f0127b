//! The algorithm with a record of what it is told and what it answers. `crate::record` plays it again.

use std::mem;
use std::ops::Deref;

use bytes::{BufMut, Bytes, BytesMut};
use little_raft_core::Format::Record;
use little_raft_core::{Codec, Input, Now, Outputs, Raft};

/// The least length of a piece. Each begins with a copy of the replica's state, so the oldest pieces can go.
const PIECE_BYTES: usize = 8 << 20;
/// The time without a record after a part was lost, in nanoseconds. To copy the state takes time, too.
const GAP: u64 = 1_000_000_000;
/// The record is handed out at about this interval, in nanoseconds. A process that is killed loses the part since the last time.
const DELAY: u64 = 20_000_000;

/// A part of the record, to be kept.
#[derive(Debug)]
pub struct Recording {
    /// Whether a piece begins here.
    pub begins_piece: bool,
    /// The bytes.
    pub bytes: Bytes,
}

/// The algorithm. All that changes it goes through this.
pub struct RecordedRaft {
    raft: Raft,
    recorder: Option<Recorder>,
    /// When the next record begins if there is none now. `u64::MAX` means never.
    begins_at: u64,
}

impl RecordedRaft {
    /// The algorithm has no record until [`record`](Self::record).
    pub fn new(raft: Raft) -> Self {
        Self {
            raft,
            recorder: None,
            begins_at: u64::MAX,
        }
    }

    /// Begins a new record, with the state as it is now.
    pub fn record(&mut self, now: Now) {
        self.recorder = Some(Recorder::begin(now, &self.raft));
    }

    /// Ends the record, because a part of it was lost. Another one begins soon.
    pub fn lose_record(&mut self, now: Now) {
        self.recorder = None;
        self.begins_at = now.monotonic + GAP;
    }

    /// As [`Raft::step`].
    pub fn step(&mut self, now: Now, input: Input) {
        if let Some(recorder) = &mut self.recorder {
            recorder.add(Frame::INPUT, now, |out| input.encode_as(Record, out));
        }
        self.raft.step(now, input);
    }

    /// As [`Raft::outputs`].
    pub fn outputs(&mut self, now: Now) -> Outputs {
        let outputs = self.raft.outputs(now);
        if let Some(recorder) = &mut self.recorder {
            let sum = sum(&outputs, &mut recorder.scratch);
            recorder.add(Frame::OUTPUTS, now, |out| sum.encode_as(Record, out));
        }
        outputs
    }

    /// Takes out what was recorded, if it is time to keep it. Call it after the [outputs](Self::outputs).
    pub fn take_record(&mut self, now: Now) -> Option<Recording> {
        if self.recorder.is_none() && now.monotonic >= self.begins_at {
            self.record(now);
        }
        let recorder = self.recorder.as_mut()?;
        if now.monotonic < recorder.due_at {
            return None;
        }
        let recording = Recording {
            begins_piece: recorder.begins_piece,
            bytes: recorder.out.split().freeze(),
        };
        recorder.piece_bytes += recording.bytes.len();
        (recorder.begins_piece, recorder.due_at) = (false, now.monotonic + DELAY);
        // Copies of a large state must not be most of the record.
        if recorder.piece_bytes >= recorder.state_bytes + PIECE_BYTES.max(recorder.state_bytes) {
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
    /// Outputs are written here to be summed up.
    scratch: BytesMut,
    /// The time of the last frame. Each frame says how much later it is.
    last: Now,
    due_at: u64,
    begins_piece: bool,
    /// The bytes of the present piece, and those of the state with which it begins.
    piece_bytes: usize,
    state_bytes: usize,
}

impl Recorder {
    fn begin(now: Now, raft: &Raft) -> Self {
        let mut recorder = Self {
            out: BytesMut::new(),
            scratch: BytesMut::new(),
            last: Now::default(),
            due_at: 0,
            begins_piece: true,
            piece_bytes: 0,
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

/// A step of a replica, as a record has it.
pub enum Frame {
    /// A piece begins with this state.
    State(Box<Raft>),
    /// The replica was told this.
    Input(Input),
    /// The outputs were taken, and had this checksum.
    Outputs(u32),
}

impl Frame {
    const STATE: u8 = 0;
    const INPUT: u8 = 1;
    const OUTPUTS: u8 = 2;

    /// Takes the next frame off the front of a piece, with its time. `last` is the time of the frame before, at first zero. Returns nothing
    /// at the end, and where the replica was killed.
    pub fn take(piece: &mut Bytes, last: Now) -> Option<(Now, Self)> {
        let kind = u8::decode_as(Record, piece).ok()?;
        let now = Now {
            monotonic: last
                .monotonic
                .wrapping_add(u64::decode_as(Record, piece).ok()?),
            wall: last.wall.wrapping_add(u64::decode_as(Record, piece).ok()?),
        };
        let frame = match kind {
            Self::STATE => Self::State(Box::new(Raft::decode_as(Record, piece).ok()?)),
            Self::INPUT => Self::Input(Input::decode_as(Record, piece).ok()?),
            Self::OUTPUTS => Self::Outputs(u32::decode_as(Record, piece).ok()?),
            _ => return None,
        };
        Some((now, frame))
    }
}

/// Returns the checksum of what a replica does, as it is in a record. `scratch` is overwritten.
pub fn sum(outputs: &Outputs, scratch: &mut BytesMut) -> u32 {
    scratch.clear();
    outputs.encode_as(Record, scratch);
    crc32c::crc32c(scratch)
}
