//! Replays recorded inputs against the Raft core.
//!
//! A replay shows the core's own state and messages, so this module exports their types. Like the
//! recordings, they may change in any release.

use bytes::{Bytes, BytesMut};
pub use little_raft_core::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, Content, Forward, Heartbeat,
    InstallSnapshot, InstallSnapshotReply, Ping, RequestVote, RequestVoteReply, SnapshotOutcome,
    Stamp, VoteKind,
};
pub use little_raft_core::{
    Apply, Change, Config, Fetch, Follower, Input, Leases, Message, Now, Outputs, Proposal, Raft,
    Rejection,
};
use little_raft_core::{Codec, Format};
pub use little_raft_engine::Frame;
use little_raft_engine::sum;
use thiserror::Error;

/// The error returned when a replay produces different outputs than were recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the replay diverged from the recording, which is corrupt or was written by a different \
     version"
)]
pub struct ReplayDiverged;

/// One step of a replay.
#[derive(Debug)]
pub enum Step<'a> {
    /// The state at which the recording starts, or resumes after a gap.
    State(&'a Raft),
    /// An input to the Raft core.
    Input(&'a Input),
    /// The outputs of the Raft core.
    Outputs(&'a Outputs),
}

/// Feeds recorded inputs to the Raft core, and verifies that its outputs match the recording.
#[derive(Debug, Default)]
pub struct Player {
    raft: Option<Box<Raft>>,
    now: Now,
    scratch: BytesMut,
}

impl Player {
    /// Replays the next chunk of a recording, calling `see` for each step.
    ///
    /// # Errors
    ///
    /// Fails if the replay diverges from the recording.
    pub fn play(
        &mut self,
        mut part: Bytes,
        begins_chunk: bool,
        see: &mut dyn FnMut(Now, Step<'_>),
    ) -> Result<(), ReplayDiverged> {
        if begins_chunk {
            self.now = Now::default();
        }
        while let Some((now, frame)) = Frame::take(&mut part, self.now) {
            self.now = now;
            match &frame {
                Frame::State(raft) => see(now, Step::State(raft)),
                Frame::Input(input) => see(now, Step::Input(input)),
                Frame::Outputs(_) => {}
            }
            if let Some(outputs) = self.step(now, frame)? {
                see(now, Step::Outputs(&outputs));
            }
        }
        Ok(())
    }

    /// Replays one frame, and returns the core's outputs if the frame records outputs.
    ///
    /// # Errors
    ///
    /// Fails if the replay diverges from the recording.
    pub fn step(&mut self, now: Now, frame: Frame) -> Result<Option<Outputs>, ReplayDiverged> {
        match (frame, &mut self.raft) {
            (Frame::State(raft), playing) => *playing = Some(raft),
            (Frame::Input(input), Some(raft)) => raft.step(now, input),
            (Frame::Outputs(then), Some(raft)) => {
                let outputs = raft.outputs(now);
                let is_same = sum(&outputs, &mut self.scratch) == then;
                return is_same.then_some(Some(outputs)).ok_or(ReplayDiverged);
            }
            (_, None) => return Err(ReplayDiverged),
        }
        Ok(None)
    }

    /// Returns the state of the Raft core after the last step.
    pub fn raft(&self) -> Option<&Raft> {
        self.raft.as_deref()
    }
}

/// Returns the request or reply in a message, which is opaque to transports.
pub fn body(message: &Message) -> &Body {
    &message.body
}

/// Returns a message as it is recorded, which is the same for its sender and its recipient.
pub fn recorded(message: &Message) -> Bytes {
    let mut recorded = BytesMut::new();
    message.encode_as(Format::Record, &mut recorded);
    recorded.freeze()
}
