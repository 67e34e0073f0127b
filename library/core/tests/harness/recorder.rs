//! Records a scenario as a sequence of frames for the dashboard.
//!
//! Recording time is independent of the replicas' clocks. It advances only while a message is in
//! flight or a note is displayed, so that the viewer can follow every step.

use littleraft_core::Message;
use littleraft_dashboard::frame::{self, Condition, Frame, Kind, Log, PageEvent, Text};

use super::machine::Machine;
use super::narration;
use super::world::World;

const ON_THE_WAY_MS: f64 = 700.0;
/// How long a note is displayed, plus `LETTER_MS` per character.
const NOTE_MS: f64 = 1000.0;
const LETTER_MS: f64 = 22.0;

pub struct Recorder {
    now: f64,
    /// The frames, without their messages.
    frames: Vec<Frame>,
    /// The events since the last frame.
    events: Vec<PageEvent>,
    messages: Vec<Sent>,
    /// Whether to show pre-votes. Most recordings omit them, so that elections look like those in
    /// the paper.
    has_pre_votes: bool,
}

#[derive(Clone)]
struct Sent {
    message: Message,
    shown: frame::Message,
    /// Whether the network loses the message. Messages removed by `drop` are not shown at all.
    is_lost: bool,
}

impl Recorder {
    pub fn beginning_at(now: f64) -> Self {
        Self {
            now,
            frames: Vec::new(),
            events: Vec::new(),
            messages: Vec::new(),
            has_pre_votes: true,
        }
    }

    /// Returns the frames. Each frame includes the messages that are in flight at that point in the
    /// recording.
    fn into_frames(self) -> Vec<Frame> {
        let mut frames = self.frames;
        let messages = self.messages.into_iter();
        let messages = messages.filter(|sent| sent.is_lost || sent.shown.arrives.is_some());
        let mut messages: Vec<frame::Message> = messages.map(|sent| sent.shown).collect();
        // Two identical replies at the same time are shown as one.
        messages.dedup();
        for frame in &mut frames {
            let is_on_its_way = |message: &&frame::Message| {
                let end = message.arrives.unwrap_or(message.sent + ON_THE_WAY_MS);
                message.sent <= frame.time && frame.time < end
            };
            frame.messages = messages.iter().filter(is_on_its_way).cloned().collect();
        }
        frames
    }

    fn tell(&mut self, replica: Option<u64>, (kind, text): (Kind, Text)) {
        self.events.push(PageEvent {
            time: self.now,
            replica: replica.map(name),
            kind,
            text,
            ..PageEvent::default()
        });
    }
}

/// Recording hooks. They do nothing unless a recording is in progress.
impl World {
    /// Displays a note long enough for the viewer to read it.
    pub fn record_note(&mut self, kind: Kind, text: Text) {
        let Some(film) = &mut self.film else { return };
        let until = film.now + NOTE_MS + LETTER_MS * text.en.len() as f64;
        film.tell(None, (kind, text));
        self.record_until(until);
    }

    /// Briefly shows an action that the scenario performed on a replica.
    pub fn record_action(&mut self, id: u64, en: &str, zh: &str) {
        let Some(film) = &mut self.film else { return };
        let until = film.now + ON_THE_WAY_MS;
        let (en, zh) = (en.to_owned(), zh.to_owned());
        film.tell(Some(id), (Kind::Remark, Text { en, zh }));
        self.record_until(until);
    }

    /// Sets whether pre-votes are shown.
    pub fn record_pre_votes(&mut self, are_shown: bool) {
        if let Some(film) = &mut self.film {
            film.has_pre_votes = are_shown;
        }
    }

    pub fn record_event(&mut self, id: u64, told: Option<(Kind, Text)>) {
        if let (Some(film), Some(told)) = (&mut self.film, told) {
            film.tell(Some(id), told);
        }
    }

    pub fn record_sent(&mut self, message: &Message, is_lost: bool) {
        let Some(film) = &mut self.film else { return };
        let kind = narration::kind(&message.body);
        if kind.starts_with("PreVote") && !film.has_pre_votes {
            return;
        }
        let shown = frame::Message {
            from: name(message.from.replica.0),
            to: name(message.to.replica.0),
            kind: kind.to_owned(),
            sent: film.now,
            arrives: None,
        };
        film.messages.push(Sent {
            message: message.clone(),
            shown,
            is_lost,
        });
    }

    /// Shows the arrival of a message after its travel time. A duplicate has the send time of the
    /// original.
    pub fn record_arrival(&mut self, message: &Message) {
        let Some(film) = &mut self.film else { return };
        let Some(original) = film
            .messages
            .iter_mut()
            .find(|sent| sent.message == *message)
        else {
            return;
        };
        let arrives = film.now.max(original.shown.sent + ON_THE_WAY_MS);
        let mut copy = original.clone();
        copy.shown.arrives = Some(arrives);
        if original.shown.arrives.is_none() {
            *original = copy;
        } else {
            film.messages.push(copy);
        }
        self.record_until(arrives);
    }

    pub fn finish_recording(&mut self) -> Vec<Frame> {
        let now = self
            .film
            .as_ref()
            .expect("a recording should be in progress")
            .now;
        self.record_until(now + 1.0);
        self.film
            .take()
            .expect("a recording should be in progress")
            .into_frames()
    }

    /// Captures a frame of the current state and advances the recording to `time`.
    fn record_until(&mut self, time: f64) {
        let Some(mut film) = self.film.take() else {
            return;
        };
        if time > film.now {
            film.frames.push(Frame {
                time: film.now,
                replicas: self
                    .machines
                    .iter()
                    .map(|machine| self.replica_frame(machine))
                    .collect(),
                messages: Vec::new(),
                events: std::mem::take(&mut film.events),
            });
            film.now = time;
        }
        self.film = Some(film);
    }

    fn replica_frame(&self, (&id, machine): (&u64, &Machine)) -> frame::Replica {
        let shown = frame::Replica {
            id: name(id),
            name: name(id),
            condition: self.condition(id),
            ..frame::Replica::default()
        };
        let Some(raft) = &machine.raft else {
            return frame::Replica {
                term: machine.disk.hard_state.term,
                log: log_on_disk(machine),
                ..shown
            };
        };
        let indexes = raft.base().index + 1..=raft.last().index;
        frame::Replica {
            state: narration::state(raft.state()),
            part: narration::part(raft.membership().member(raft.config().id.replica)),
            term: raft.term(),
            leader: raft.leader().map(|leader| name(leader.replica.0)),
            log: Log {
                written: raft.last().index,
                flushed: raft.durable(),
                committed: raft.committed(),
                applied: raft.applied(),
                terms: indexes.filter_map(|index| raft.term_at(index)).collect(),
            },
            ..shown
        }
    }

    fn condition(&self, id: u64) -> Condition {
        let is_cut = |from, to| from == to || self.cut.contains(&(from, to));
        let mut others = self.machines.keys();
        if self.machines[&id].raft.is_none() {
            Condition::Down
        } else if others.all(|&other| is_cut(id, other) && is_cut(other, id)) {
            Condition::CutOff
        } else {
            Condition::Runs
        }
    }
}

/// Returns the log of a crashed replica.
fn log_on_disk(machine: &Machine) -> Log {
    let last = machine.disk.last().index;
    let committed = machine.shown_committed.min(last);
    let entries = machine.disk.entries.iter();
    Log {
        written: last,
        flushed: last,
        committed,
        applied: committed,
        terms: entries.map(|entry| entry.position.term).collect(),
    }
}

/// Returns a replica's name in the style of the paper's figures.
pub fn name(id: u64) -> String {
    format!("S{id}")
}
