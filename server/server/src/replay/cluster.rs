//! Replays the recordings of all replicas of a cluster in timestamp order.

use std::collections::VecDeque;

use little_raft::cluster::ReplicaId;
use little_raft::status::RaftEvent;
use little_raft_dashboard::frame::{Condition, Frame};
use little_raft_tools::record::PlayError;
use little_raft_tools::record::playback::{Playback, Record};
use little_raft_tools::record::player::{Frame as Step, Input, Now, Outputs, body};

use super::details::Details;
use super::messages::{self, Messages};
use super::replica_view::{self, ReplicaSummary, millis};
use super::votes::Votes;

/// The maximum number of frames, chosen so that the dashboard can still load the recording. Beyond
/// this limit, the oldest frames are dropped.
pub const FRAMES_MAX: usize = 20_000;
/// The minimum interval between frames outside of elections, in nanoseconds.
const IDLE_FRAME_INTERVAL: u64 = 1_000_000_000;

/// A cluster being replayed.
pub struct ReplayedCluster {
    replicas: Vec<Replica>,
    details: Details,
    /// The time of the last step.
    time: u64,
    /// Whether anything has changed since the last frame.
    is_changed: bool,
    /// The time of the last frame.
    shown: u64,
    /// The cluster state at each frame, without messages and events.
    pub frames: VecDeque<Frame>,
    /// Whether older frames were dropped.
    pub is_cut: bool,
    /// The messages around elections.
    pub messages: Messages,
    /// The votes of all elections.
    pub votes: Votes,
}

struct Replica {
    playback: Playback,
    summary: Option<ReplicaSummary>,
    /// The times of the replica's first and last step.
    first: u64,
    last: Now,
}

/// The significance of a step for the dashboard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    None,
    /// The log advanced, which can happen thousands of times per second.
    Log,
    /// An election step or another notable event.
    Election,
    /// The replica's process exited.
    End,
}

impl ReplayedCluster {
    /// Replays the recordings to the end.
    ///
    /// # Errors
    ///
    /// Returns an error if they were written by a different version.
    pub fn play(records: &[Record], details: Details) -> Result<Self, PlayError> {
        let mut replayed = Self {
            replicas: records.iter().map(Replica::new).collect(),
            details,
            time: 0,
            is_changed: false,
            shown: 0,
            frames: VecDeque::new(),
            is_cut: false,
            messages: Messages::default(),
            votes: Votes::default(),
        };
        while let Some(at) = replayed.next() {
            replayed.step(at)?;
        }
        replayed.show();
        replayed.mark_down_replicas();
        Ok(replayed)
    }

    /// Returns the index of the replica whose next step is earliest.
    fn next(&self) -> Option<usize> {
        let due = self.replicas.iter().enumerate();
        let due = due.filter_map(|(at, replica)| Some((replica.playback.next()?.0.wall, at)));
        due.min().map(|(_, at)| at)
    }

    fn step(&mut self, at: usize) -> Result<(), PlayError> {
        let next = self.replicas[at].playback.next();
        let time = next.map_or(0, |(now, _)| now.wall).max(self.time);
        // Before an idle period, emit a frame with the result of the previous steps.
        if self.is_changed && time >= self.time + self.least_interval() {
            self.show();
        }
        self.time = time;
        self.record_arrival(at);
        let change = match self.replicas[at].step()? {
            Some(outputs) => self.process_outputs(at, &outputs),
            None => self.replicas[at].change(),
        };
        self.is_changed |= change != Change::None;
        let in_full = change == Change::Election && self.details.include(time);
        let is_due = self.is_changed && time >= self.shown + self.least_interval();
        if in_full || is_due || change == Change::End {
            self.show();
        }
        Ok(())
    }

    fn least_interval(&self) -> u64 {
        if self.details.include(self.time) {
            messages::BUSY
        } else {
            IDLE_FRAME_INTERVAL
        }
    }

    /// Records the message that a replica is about to receive.
    fn record_arrival(&mut self, at: usize) {
        let playback = &self.replicas[at].playback;
        if let (Some((_, Step::Input(Input::Message(message)))), Some(raft)) =
            (playback.next(), playback.raft())
        {
            self.votes.arrived(raft, message);
            if self.details.precede(self.time) {
                self.messages.arrived(self.time, message);
            }
        }
    }

    fn process_outputs(&mut self, at: usize, outputs: &Outputs) -> Change {
        let mut change = self.replicas[at].change();
        let mut news = outputs.events.iter();
        if news.any(|event| !matches!(event, RaftEvent::FollowerMatched(_))) {
            change = change.max(Change::Election);
        }
        let is_shown = self.details.include(self.time);
        let sent = outputs.messages.iter().map(|message| (message, false));
        let prepared = outputs
            .acknowledgement
            .iter()
            .map(|message| (message, true));
        for (message, is_prepared) in sent.chain(prepared) {
            if let Some(raft) = self.replicas[at].playback.raft() {
                self.votes.sent(raft, message);
            }
            if is_shown && self.messages.sent(self.time, message, is_prepared) {
                change = change.max(if messages::is_rare(body(message)) {
                    Change::Election
                } else {
                    Change::Log
                });
            }
        }
        change
    }

    /// Emits a frame for the current time. An input and its outputs share one frame.
    fn show(&mut self) {
        let time = millis(self.time);
        if self.frames.back().is_some_and(|last| last.time == time) {
            self.frames.pop_back();
        }
        let replicas = self
            .replicas
            .iter()
            .filter_map(|replica| replica.show(self.time));
        self.frames.push_back(Frame {
            time,
            replicas: replicas.collect(),
            ..Frame::default()
        });
        if self.frames.len() > FRAMES_MAX {
            self.frames.pop_front();
            self.is_cut = true;
        }
        (self.shown, self.is_changed) = (self.time, false);
    }

    /// Marks a replica as down if its recording ends long before the recordings of the other
    /// replicas.
    fn mark_down_replicas(&mut self) {
        for replica in self
            .replicas
            .iter()
            .filter(|replica| replica.is_dead_at(self.time))
        {
            let Some(raft) = replica.playback.raft() else {
                continue;
            };
            let (id, died) = (raft.config().id.to_string(), millis(replica.last.wall));
            let later = self.frames.iter_mut().rev();
            for frame in later.take_while(|frame| frame.time >= died) {
                let dead = frame.replicas.iter_mut().filter(|shown| shown.id == id);
                dead.for_each(|replica| replica.condition = Condition::Down);
            }
        }
    }

    /// Returns whether a replica's recording covers the messages that it received after `time`.
    pub fn is_covered(&self, id: ReplicaId, time: u64) -> bool {
        self.replicas.iter().any(|replica| {
            let raft = replica.playback.raft();
            let is_it = raft.is_some_and(|raft| raft.config().id == id);
            let continues =
                replica.last.wall > time + IDLE_FRAME_INTERVAL || replica.is_dead_at(self.time);
            is_it && replica.first <= time && continues
        })
    }
}

impl Replica {
    fn new(record: &Record) -> Self {
        let playback = Playback::new(record);
        let first = playback.next().map_or(0, |(now, _)| now.wall);
        Self {
            playback,
            summary: None,
            first,
            last: Now::default(),
        }
    }

    fn step(&mut self) -> Result<Option<Outputs>, PlayError> {
        if let Some((now, _)) = self.playback.next() {
            self.last = now;
        }
        self.playback.step()
    }

    /// Classifies how the replica has changed since the previous step.
    fn change(&mut self) -> Change {
        let summary = self.playback.raft().map(ReplicaSummary::at);
        let before = std::mem::replace(&mut self.summary, summary);
        let leadership =
            |summary: Option<ReplicaSummary>| summary.map(|summary| summary.leadership);
        match () {
            () if self.playback.next().is_none() || self.restarts() => Change::End,
            () if leadership(before) != leadership(summary) => Change::Election,
            () if before != summary => Change::Log,
            () => Change::None,
        }
    }

    /// Returns whether the next step belongs to a new incarnation of the process.
    fn restarts(&self) -> bool {
        let incarnation = self.playback.raft().map(|raft| raft.config().incarnation);
        let next = self.playback.next();
        matches!(next, Some((_, Step::State(raft))) if incarnation.is_some_and(|incarnation| incarnation != raft.config().incarnation))
    }

    /// Returns whether the recording ends so long before `end` that the replica must have been
    /// down.
    fn is_dead_at(&self, end: u64) -> bool {
        let timeout = self
            .playback
            .raft()
            .map(|raft| raft.config().timing.election);
        let patience = 2 * timeout.unwrap_or_default().as_nanos() as u64;
        self.playback.next().is_none() && end > self.last.wall + patience
    }

    /// Returns the replica's dashboard state at `time`, or `None` before its first step.
    fn show(&self, time: u64) -> Option<little_raft_dashboard::frame::Replica> {
        let condition = if self.restarts() {
            Condition::Down
        } else {
            Condition::Runs
        };
        let now = Now {
            monotonic: (self.last.monotonic).saturating_add(time.saturating_sub(self.last.wall)),
            wall: time,
        };
        Some(replica_view::replica(self.playback.raft()?, now, condition))
    }
}
