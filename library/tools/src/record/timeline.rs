//! From the records of several replicas to one list of what has happened.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use little_raft_core::{Input, Now, RaftEvent, ReplicaId};
use thiserror::Error;

use super::playback::Record;
use super::player::{Differs, Step};
use little_raft_engine::event::Event;

/// An event of a replica, with its time.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TimedEvent {
    /// The time by the wall clock of the replica's machine, in nanoseconds since 1970.
    pub time: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The event, with its cause.
    pub event: Event,
}

/// Why a record can't be played.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PlayError {
    /// There is no record that this program can read.
    #[error("no record of a replica can be read in {}: {error}", dir.display())]
    Unreadable {
        /// The data directory.
        dir: PathBuf,
        /// The reason.
        error: io::Error,
    },
    /// The algorithm does something else now than it did then.
    #[error("the record in {}: {error}", dir.display())]
    Differs {
        /// The data directory.
        dir: PathBuf,
        /// The reason.
        error: Differs,
    },
}

/// Returns what has happened to the replicas with these data directories, in the order of time. The replicas may run.
///
/// # Errors
/// If one of them has no record, or another version of this program has written it.
pub fn timeline(data_dirs: &[PathBuf]) -> Result<Vec<TimedEvent>, PlayError> {
    let records = data_dirs.iter().map(|dir| Record::read(dir));
    timeline_of(&records.collect::<Result<Vec<_>, _>>()?)
}

/// As [`timeline`], from records that were read.
pub fn timeline_of(records: &[Record]) -> Result<Vec<TimedEvent>, PlayError> {
    let mut all = Vec::new();
    for record in records {
        let mut story = Story {
            replica: ReplicaId(0),
            slow: u64::MAX,
            writing: BTreeMap::new(),
            events: Vec::new(),
        };
        record.play(&mut |now, step| story.goes_on(now, &step))?;
        all.append(&mut story.events);
    }
    all.sort_by_key(|event| event.time);
    Ok(all)
}

/// The events of one replica so far.
struct Story {
    replica: ReplicaId,
    /// A flush that takes longer is told, in nanoseconds.
    slow: u64,
    /// When each write began that is not flushed.
    writing: BTreeMap<u64, u64>,
    events: Vec<TimedEvent>,
}

impl Story {
    fn goes_on(&mut self, now: Now, step: &Step<'_>) {
        match step {
            Step::Begins(raft) => {
                let config = raft.config();
                self.replica = config.id;
                self.slow = config.timing.election.as_nanos() as u64 / 2;
                self.writing.clear();
            }
            Step::Told(Input::Flushed(write)) => {
                let later = self.writing.split_off(&(write + 1));
                let flushed = std::mem::replace(&mut self.writing, later);
                let begun = flushed.into_values().next();
                let took = begun.map_or(0, |begun| now.monotonic.saturating_sub(begun));
                if took >= self.slow {
                    self.tell(now, Event::Flushed(Duration::from_nanos(took)));
                }
            }
            Step::Told(_) => {}
            Step::Did(outputs) => {
                let write = outputs.write.as_ref();
                self.writing
                    .extend(write.map(|write| (write.number, now.monotonic)));
                for event in &outputs.events {
                    if !matches!(event, RaftEvent::Matches(_)) {
                        self.tell(now, Event::Raft(event.clone()));
                    }
                }
            }
        }
    }

    fn tell(&mut self, now: Now, event: Event) {
        self.events.push(TimedEvent {
            time: now.wall,
            replica: self.replica,
            event,
        });
    }
}
