//! Merges the recordings of several replicas into one list of events.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use little_raft_core::{Input, Now, RaftEvent, ReplicaId};
use little_raft_engine::event::Event;
use thiserror::Error;

use super::playback::Record;
use super::player::{ReplayDiverged, Step};

/// A timestamped event of a replica.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TimedEvent {
    /// The wall-clock time on the replica's host, in nanoseconds since the Unix epoch.
    pub time: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The event, with its cause.
    pub event: Event,
}

/// An error returned when a recording cannot be replayed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PlayError {
    /// The recording is missing or unreadable.
    #[error("cannot read a flight recording in {}: {error}", dir.display())]
    Unreadable {
        /// The data directory.
        dir: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
    /// The replay diverged from the recording.
    #[error("cannot replay the flight recording in {}: {error}", dir.display())]
    ReplayDiverged {
        /// The data directory.
        dir: PathBuf,
        /// The underlying error.
        error: ReplayDiverged,
    },
}

/// Returns the events of the replicas with these data directories, in chronological order. The
/// replicas may be running.
///
/// # Errors
///
/// Fails if a replica has no recording, or if the recording was written by a different version.
pub fn timeline(data_dirs: &[PathBuf]) -> Result<Vec<TimedEvent>, PlayError> {
    let records = data_dirs.iter().map(|dir| Record::read(dir));
    timeline_of(&records.collect::<Result<Vec<_>, _>>()?)
}

/// Like [`timeline`], but for recordings that are already in memory.
pub fn timeline_of(records: &[Record]) -> Result<Vec<TimedEvent>, PlayError> {
    let mut all = Vec::new();
    for record in records {
        let mut story = EventLog {
            replica: ReplicaId(0),
            slow: u64::MAX,
            writing: BTreeMap::new(),
            events: Vec::new(),
        };
        record.play(&mut |now, step| story.observe(now, &step))?;
        all.append(&mut story.events);
    }
    all.sort_by_key(|event| event.time);
    Ok(all)
}

/// Collects the events of one replica.
struct EventLog {
    replica: ReplicaId,
    /// The threshold above which a sync is reported, in nanoseconds.
    slow: u64,
    /// The start time of each write that is not synced yet.
    writing: BTreeMap<u64, u64>,
    events: Vec<TimedEvent>,
}

impl EventLog {
    fn observe(&mut self, now: Now, step: &Step<'_>) {
        match step {
            Step::State(raft) => {
                let config = raft.config();
                self.replica = config.id;
                self.slow = config.timing.election.as_nanos() as u64 / 2;
                self.writing.clear();
            }
            Step::Input(Input::Synced(write)) => {
                let later = self.writing.split_off(&(write + 1));
                let flushed = std::mem::replace(&mut self.writing, later);
                let started_at = flushed.into_values().next();
                let took =
                    started_at.map_or(0, |started_at| now.monotonic.saturating_sub(started_at));
                if took >= self.slow {
                    self.emit(now, Event::Synced(Duration::from_nanos(took)));
                }
            }
            Step::Input(_) => {}
            Step::Outputs(outputs) => {
                let write = outputs.write.as_ref();
                self.writing
                    .extend(write.map(|write| (write.number, now.monotonic)));
                for event in &outputs.events {
                    if !matches!(event, RaftEvent::FollowerMatched(_)) {
                        self.emit(now, Event::Raft(event.clone()));
                    }
                }
            }
        }
    }

    fn emit(&mut self, now: Now, event: Event) {
        self.events.push(TimedEvent {
            time: now.wall,
            replica: self.replica,
            event,
        });
    }
}
