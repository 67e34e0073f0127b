//! A group that does again what its replicas have recorded, side by side.

use std::collections::VecDeque;

use little_raft::cluster::ReplicaId;
use little_raft::status::RaftEvent;
use little_raft_page::frame::{Condition, Frame};
use little_raft_tools::record::PlayError;
use little_raft_tools::record::playback::{Playback, Record};
use little_raft_tools::record::player::{Frame as Step, Input, Now, Outputs};

use super::details::Details;
use super::look::{self, Look, millis};
use super::messages::{self, Messages};
use super::votes::Votes;

/// The newest frames are kept, so that a page can hold them.
pub const FRAMES_MAX: usize = 20_000;
/// Apart from elections, there is a frame in this time at most, in nanoseconds.
const CALM: u64 = 1_000_000_000;

/// A group that is played.
pub struct Group {
    replicas: Vec<Replica>,
    details: Details,
    /// The time of the last step.
    time: u64,
    /// Whether anything has changed since the last frame.
    is_changed: bool,
    /// The time of the last frame.
    shown: u64,
    /// The group at each moment, without messages and events.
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
    look: Option<Look>,
    /// The times of its first and its last step.
    first: u64,
    last: Now,
}

/// The weight that a step has for the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    None,
    /// The log has moved on. That can happen thousands of times in a second.
    Log,
    /// A part of an election, or another event.
    Election,
    /// The replica's process has ended.
    End,
}

impl Group {
    /// Plays these records to the end.
    ///
    /// # Errors
    /// If another version of this program has written them.
    pub fn play(records: &[Record], details: Details) -> Result<Self, PlayError> {
        let mut group = Self {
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
        while let Some(at) = group.next() {
            group.step(at)?;
        }
        group.show();
        group.mark_the_dead();
        Ok(group)
    }

    /// Returns the replica with the next step.
    fn next(&self) -> Option<usize> {
        let due = self.replicas.iter().enumerate();
        let due = due.filter_map(|(at, replica)| Some((replica.playback.next()?.0.wall, at)));
        due.min().map(|(_, at)| at)
    }

    fn step(&mut self, at: usize) -> Result<(), PlayError> {
        let next = self.replicas[at].playback.next();
        let time = next.map_or(0, |(now, _)| now.wall).max(self.time);
        // A calm begins with what the last steps have left.
        if self.is_changed && time >= self.time + self.least_interval() {
            self.show();
        }
        self.time = time;
        self.hear(at);
        let change = match self.replicas[at].step()? {
            Some(outputs) => self.did(at, &outputs),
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
        match self.details.include(self.time) {
            true => messages::BUSY,
            false => CALM,
        }
    }

    /// Notes the message that a replica gets next.
    fn hear(&mut self, at: usize) {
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

    fn did(&mut self, at: usize, outputs: &Outputs) -> Change {
        let mut change = self.replicas[at].change();
        let mut news = outputs.events.iter();
        if news.any(|event| !matches!(event, RaftEvent::Matches(_))) {
            change = change.max(Change::Election);
        }
        let is_shown = self.details.include(self.time);
        let sent = outputs.messages.iter().map(|message| (message, false));
        let prepared = outputs.acknowledgement.iter().map(|message| (message, true));
        for (message, is_prepared) in sent.chain(prepared) {
            if let Some(raft) = self.replicas[at].playback.raft() {
                self.votes.sent(raft, message);
            }
            if is_shown && self.messages.sent(self.time, message, is_prepared) {
                change = change.max(match messages::is_rare(&message.body) {
                    true => Change::Election,
                    false => Change::Log,
                });
            }
        }
        change
    }

    /// Makes a frame of the present moment. An input and the outputs after it are one moment.
    fn show(&mut self) {
        let time = millis(self.time);
        if self.frames.back().is_some_and(|last| last.time == time) {
            self.frames.pop_back();
        }
        let replicas = self.replicas.iter().filter_map(|replica| replica.show(self.time));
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

    /// A record that ends long before the others is that of a dead replica.
    fn mark_the_dead(&mut self) {
        for replica in self.replicas.iter().filter(|replica| replica.is_dead_at(self.time)) {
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

    /// Whether the record of this replica says what has reached it after this time.
    pub fn knows(&self, id: ReplicaId, time: u64) -> bool {
        self.replicas.iter().any(|replica| {
            let raft = replica.playback.raft();
            let is_it = raft.is_some_and(|raft| raft.config().id == id);
            let goes_on = replica.last.wall > time + CALM || replica.is_dead_at(self.time);
            is_it && replica.first <= time && goes_on
        })
    }
}

impl Replica {
    fn new(record: &Record) -> Self {
        let playback = Playback::new(record);
        let first = playback.next().map_or(0, |(now, _)| now.wall);
        Self {
            playback,
            look: None,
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

    /// Compares the replica with what it was.
    fn change(&mut self) -> Change {
        let look = self.playback.raft().map(Look::at);
        let before = std::mem::replace(&mut self.look, look);
        let leadership = |look: Option<Look>| look.map(|look| look.leadership);
        match () {
            () if self.playback.next().is_none() || self.restarts() => Change::End,
            () if leadership(before) != leadership(look) => Change::Election,
            () if before != look => Change::Log,
            () => Change::None,
        }
    }

    /// Whether its process has ended, and the next step is of another one.
    fn restarts(&self) -> bool {
        let boot = self.playback.raft().map(|raft| raft.config().boot);
        let next = self.playback.next();
        matches!(next, Some((_, Step::State(raft))) if boot.is_some_and(|boot| boot != raft.config().boot))
    }

    /// Whether it has done nothing for so long, at the end of all records, that it can't run.
    fn is_dead_at(&self, end: u64) -> bool {
        let timeout = self
            .playback
            .raft()
            .map(|raft| raft.config().timing.election);
        let patience = 2 * timeout.unwrap_or_default().as_nanos() as u64;
        self.playback.next().is_none() && end > self.last.wall + patience
    }

    /// Returns the replica as the page shows it at this time. Before its first step there is none.
    fn show(&self, time: u64) -> Option<little_raft_page::frame::Replica> {
        let condition = match self.restarts() {
            true => Condition::Down,
            false => Condition::Runs,
        };
        let now = Now {
            monotonic: (self.last.monotonic).saturating_add(time.saturating_sub(self.last.wall)),
            wall: time,
        };
        Some(look::replica(self.playback.raft()?, now, condition))
    }
}
