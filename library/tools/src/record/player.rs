//! Does again what a replica has done.

use bytes::{Bytes, BytesMut};
pub use little_raft_core::message::{Body, VoteKind};
pub use little_raft_core::{Follower, Format, Input, Message, Now, Outputs, Raft};
use thiserror::Error;

pub use little_raft_engine::Frame;
use little_raft_engine::sum;

/// The algorithm did something else now than it did then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the replica did something else then; another version of this program has written the record, or it is damaged"
)]
pub struct Differs;

/// A step in a replica's life.
#[derive(Debug)]
pub enum Step<'a> {
    /// The record begins, or goes on after a gap, with this state.
    Begins(&'a Raft),
    /// The algorithm was told this.
    Told(&'a Input),
    /// The algorithm did this.
    Did(&'a Outputs),
}

/// Gives the algorithm what it was told, and checks that it does what it did.
#[derive(Debug, Default)]
pub struct Player {
    raft: Option<Box<Raft>>,
    now: Now,
    scratch: BytesMut,
}

impl Player {
    /// Plays the next part of a record. `see` is called for each step.
    ///
    /// # Errors
    /// If the algorithm does something else than then.
    pub fn play(
        &mut self,
        mut part: Bytes,
        begins_piece: bool,
        see: &mut dyn FnMut(Now, Step<'_>),
    ) -> Result<(), Differs> {
        if begins_piece {
            self.now = Now::default();
        }
        while let Some((now, frame)) = Frame::take(&mut part, self.now) {
            self.now = now;
            match &frame {
                Frame::State(raft) => see(now, Step::Begins(raft)),
                Frame::Input(input) => see(now, Step::Told(input)),
                Frame::Outputs(_) => {}
            }
            if let Some(outputs) = self.step(now, frame)? {
                see(now, Step::Did(&outputs));
            }
        }
        Ok(())
    }

    /// Plays one frame. Returns what the algorithm did, if the frame is about that.
    ///
    /// # Errors
    /// If the algorithm does something else than then.
    pub fn step(&mut self, now: Now, frame: Frame) -> Result<Option<Outputs>, Differs> {
        match (frame, &mut self.raft) {
            (Frame::State(raft), playing) => *playing = Some(raft),
            (Frame::Input(input), Some(raft)) => raft.step(now, input),
            (Frame::Outputs(then), Some(raft)) => {
                let outputs = raft.outputs(now);
                let is_same = sum(&outputs, &mut self.scratch) == then;
                return is_same.then_some(Some(outputs)).ok_or(Differs);
            }
            (_, None) => return Err(Differs),
        }
        Ok(None)
    }

    /// Returns the algorithm as it is after the last step.
    pub fn raft(&self) -> Option<&Raft> {
        self.raft.as_deref()
    }
}
