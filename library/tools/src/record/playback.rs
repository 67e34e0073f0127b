//! The record of one replica, played step by step, so that those of several replicas can be played side by side.

use std::mem;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use little_raft_core::{Now, Outputs, Raft};
use little_raft_wal::RealDisk;

use super::player::{Differs, Player, Step};
use super::timeline::PlayError;
use little_raft::internals::read_record;
use little_raft_engine::Frame;

/// The record of a replica.
///
/// All times that it gives are by the wall clock of the replica's machine. The record itself has the group's time, which each message of
/// the leader sets back by the time that it travelled. So messages would seem to arrive when they are sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Its data directory. Errors name it.
    dir: PathBuf,
    pub(super) parts: Vec<Part>,
}

/// A part of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Whether a piece begins here.
    pub begins_piece: bool,
    /// The bytes.
    pub bytes: Bytes,
    /// The time by which the wall clock was ahead of the monotonic one, in nanoseconds.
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
    /// A record that is in no directory. Errors name it so.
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

    /// Reads the record in a replica's data directory. The replica may run.
    ///
    /// # Errors
    /// If there is none, or another version of this program has written it.
    pub fn read(dir: &Path) -> Result<Self, PlayError> {
        let pieces = read_record(&RealDisk, dir).map_err(|error| PlayError::Unreadable {
            dir: dir.into(),
            error,
        })?;
        let mut record = Self {
            dir: dir.into(),
            parts: Vec::new(),
        };
        for piece in pieces {
            let mut last = Now::default();
            for (at, bytes) in piece.into_iter().enumerate() {
                record.add(Part {
                    begins_piece: at == 0,
                    ahead: ahead(bytes.clone(), &mut last),
                    bytes,
                });
            }
        }
        Ok(record)
    }

    /// Plays all of it. `see` is called for each step.
    ///
    /// # Errors
    /// If the algorithm does something else than then.
    pub fn play(&self, see: &mut dyn FnMut(Now, Step<'_>)) -> Result<(), PlayError> {
        let mut player = Player::default();
        for part in &self.parts {
            let mut see = |now, step: Step<'_>| see(part.time(now), step);
            let played = player.play(part.bytes.clone(), part.begins_piece, &mut see);
            played.map_err(|error| differs(&self.dir, error))?;
        }
        Ok(())
    }
}

/// Finds how far the wall clock was ahead during a part. Between the leader's messages, the group's time comes back to it.
fn ahead(mut part: Bytes, last: &mut Now) -> i64 {
    let mut most = i64::MIN;
    while let Some((now, _)) = Frame::take(&mut part, *last) {
        most = most.max(now.wall.wrapping_sub(now.monotonic) as i64);
        *last = now;
    }
    most
}

fn differs(dir: &Path, error: Differs) -> PlayError {
    let dir = dir.into();
    PlayError::Differs { dir, error }
}

/// Plays a record step by step.
pub struct Playback {
    dir: PathBuf,
    /// The part that is played, and those after it, the last one first.
    part: Part,
    parts: Vec<Part>,
    next: Option<(Now, Frame)>,
    player: Player,
}

impl Playback {
    /// Stands before the first step.
    pub fn new(record: &Record) -> Self {
        let mut playback = Self {
            dir: record.dir.clone(),
            part: Part {
                begins_piece: true,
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

    /// Returns the next step and its time. There is none at the end.
    pub fn next(&self) -> Option<(Now, &Frame)> {
        let (now, frame) = self.next.as_ref()?;
        Some((self.part.time(*now), frame))
    }

    /// Returns the algorithm as it is after the last step.
    pub fn raft(&self) -> Option<&Raft> {
        self.player.raft()
    }

    /// Plays the next step. Returns what the algorithm did, if the step is about that.
    ///
    /// # Errors
    /// If the algorithm does something else than then.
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
            if part.begins_piece {
                last = Now::default();
            }
            self.part = part;
        }
    }
}
