//! Jobs and their states.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Cluster time in nanoseconds since the Unix epoch.
pub type Time = u64;

/// One second in nanoseconds.
pub const SECOND: Time = 1_000_000_000;

/// The ID of a client connection, which is unique across replicas and restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Client {
    /// The replica to which the client is connected.
    pub replica: u64,
    /// The connection number.
    pub connection: u64,
}

/// The scheduling parameters of a job, as given by the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The priority. Jobs with lower values are reserved first.
    #[serde(rename = "p")]
    pub priority: u32,
    /// The delay before the job becomes ready, in seconds.
    #[serde(rename = "d", default, skip_serializing_if = "is_default")]
    pub delay: u32,
    /// The time that a worker may hold the job, in seconds.
    #[serde(rename = "t")]
    pub time_to_run: u32,
}

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobState {
    /// The job can be reserved.
    Ready,
    /// The job becomes ready at the given time.
    Delayed(Time),
    /// The job is reserved by a client until the given time.
    Reserved(Client, Time),
    /// The job is set aside until it is kicked. The sequence number orders buried jobs.
    Buried(u64),
}

impl JobState {
    /// Returns the time at which the job automatically becomes ready.
    pub fn deadline(self) -> Option<Time> {
        match self {
            Self::Delayed(time) | Self::Reserved(_, time) => Some(time),
            Self::Ready | Self::Buried(_) => None,
        }
    }
}

/// The event counters of a job. All counters saturate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCounters {
    /// The number of times the job was reserved, excluding reservations that ended because a
    /// replica failed.
    pub reserves: u32,
    /// The number of times that the job's time to run (TTR) expired.
    pub timeouts: u32,
    /// The number of times it was released.
    pub releases: u32,
    /// The number of times it was buried.
    pub buries: u32,
    /// The number of times it was kicked.
    pub kicks: u32,
}

/// A job. Its fields have short serialized names, because a snapshot repeats them for every job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The name of the job's tube.
    #[serde(rename = "t")]
    pub tube: String,
    /// The scheduling parameters.
    #[serde(rename = "o")]
    pub schedule: Schedule,
    /// The opaque payload.
    #[serde(rename = "b")]
    pub body: Bytes,
    /// The creation time.
    #[serde(rename = "c")]
    pub created: Time,
    /// The current state.
    #[serde(rename = "p")]
    pub state: JobState,
    /// The event counters.
    #[serde(rename = "h", default, skip_serializing_if = "is_default")]
    pub counters: JobCounters,
}

impl Job {
    /// Returns the deadline of a reservation that starts at `now`.
    pub fn reservation_deadline(&self, now: Time) -> Time {
        now + Time::from(self.schedule.time_to_run.max(1)) * SECOND
    }
}

/// Returns whether a field has its default value, in which case it is not serialized. Omitting such
/// fields makes snapshots much smaller, because a snapshot contains the name of every serialized
/// field.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
