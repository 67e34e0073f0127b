//! Step-by-step replay of one replica's recording, so that several recordings can be interleaved.

use std::mem;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use little_raft_core::{Now, Outputs, Raft};
use little_raft_engine::Frame;
use little_raft_node::recorder::read as read_record;
use little_raft_wal::RealDisk;

use super::player::{Player, ReplayDiverged, Step};
use super::timeline::PlayError;

/// The flight recording of one replica.
///
/// All returned times are on the wall clock of the replica's host. The recording itself uses
/// cluster time (the clock used for entry timestamps), which is unsuitable for display: each
/// message from the leader sets cluster time back by the message's transit time, so messages would
/// appear to arrive instantly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The data directory, for error messages.
    dir: PathBuf,
    pub(super) parts: Vec<Part>,
}

/// A chunk of a recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Whether this is the first chunk of a recording file.
    pub begins_chunk: bool,
    /// The encoded frames.
    pub bytes: Bytes,
    /// The offset of the wall clock from the monotonic clock, in nanoseconds.
    pub ahead: i64,
}

impl Part {
    fn time(&self, now: Now) -> Now {
        Now {
            wall: now.monotonic.saturating_add_signed(self.ahead),
            ..now
        }
    }
}

impl Record {
    /// Creates an empty in-memory recording. `name` identifies it in error messages.
    pub fn new(name: &str) -> Self {
        Self {
            dir: name.into(),
            parts: Vec::new(),
        }
    }

    /// Appends a part.
    pub fn add(&mut self, part: Part) {
        self.parts.push(part);
    }

    /// Reads the recording in a replica's data directory. The replica may be running.
    ///
    /// # Errors
    ///
    /// Fails if there is no recording, or if it was written by a different version.
    pub fn read(dir: &Path) -> Result<Self, PlayError> {
        let chunks = read_record(&RealDisk, dir).map_err(|error| PlayError::Unreadable {
            dir: dir.into(),
            error,
        })?;
        let mut record = Self {
            dir: dir.into(),
            parts: Vec::new(),
        };
        for chunk in chunks {
            let mut last = Now::default();
            for (at, bytes) in chunk.into_iter().enumerate() {
                record.add(Part {
                    begins_chunk: at == 0,
                    ahead: ahead(bytes.clone(), &mut last),
                    bytes,
                });
            }
        }
        Ok(record)
    }

    /// Replays the whole recording, calling `see` for each step.
    ///
    /// # Errors
    ///
    /// Fails if the replay diverges from the recording.
    pub fn play(&self, see: &mut dyn FnMut(Now, Step<'_>)) -> Result<(), PlayError> {
        let mut player = Player::default();
        for part in &self.parts {
            let mut see = |now, step: Step<'_>| see(part.time(now), step);
            let played = player.play(part.bytes.clone(), part.begins_chunk, &mut see);
            played.map_err(|error| differs(&self.dir, error))?;
        }
        Ok(())
    }
}

/// Returns the offset of the wall clock from the monotonic clock during a chunk. The recording
/// contains only cluster time, which catches up with the wall clock between messages from the
/// leader. The function therefore uses the largest offset of cluster time in the chunk.
fn ahead(mut part: Bytes, last: &mut Now) -> i64 {
    let mut most = i64::MIN;
    while let Some((now, _)) = Frame::take(&mut part, *last) {
        most = most.max(now.wall.wrapping_sub(now.monotonic) as i64);
        *last = now;
    }
    most
}

fn differs(dir: &Path, error: ReplayDiverged) -> PlayError {
    let dir = dir.into();
    PlayError::ReplayDiverged { dir, error }
}

/// A step-by-step replay of a recording.
pub struct Playback {
    dir: PathBuf,
    /// The current chunk, and the remaining chunks in reverse order.
    part: Part,
    parts: Vec<Part>,
    next: Option<(Now, Frame)>,
    player: Player,
}

impl Playback {
    /// Creates a replay that is positioned before the first step.
    pub fn new(record: &Record) -> Self {
        let mut playback = Self {
            dir: record.dir.clone(),
            part: Part {
                begins_chunk: true,
                bytes: Bytes::new(),
                ahead: 0,
            },
            parts: record.parts.iter().rev().cloned().collect(),
            next: None,
            player: Player::default(),
        };
        playback.take_next(Now::default());
        playback
    }

    /// Returns the next step and its time, or `None` at the end.
    pub fn next(&self) -> Option<(Now, &Frame)> {
        let (now, frame) = self.next.as_ref()?;
        Some((self.part.time(*now), frame))
    }

    /// Returns the state of the Raft core after the last step.
    pub fn raft(&self) -> Option<&Raft> {
        self.player.raft()
    }

    /// Replays the next step, and returns the core's outputs if the step produces any.
    ///
    /// # Errors
    ///
    /// Fails if the replay diverges from the recording.
    pub fn step(&mut self) -> Result<Option<Outputs>, PlayError> {
        let Some((now, frame)) = mem::take(&mut self.next) else {
            return Ok(None);
        };
        self.take_next(now);
        let played = self.player.step(now, frame);
        played.map_err(|error| differs(&self.dir, error))
    }

    fn take_next(&mut self, mut last: Now) {
        loop {
            self.next = Frame::take(&mut self.part.bytes, last);
            if self.next.is_some() {
                return;
            }
            let Some(part) = self.parts.pop() else {
                return;
            };
            if part.begins_chunk {
                last = Now::default();
            }
            self.part = part;
        }
    }
}
