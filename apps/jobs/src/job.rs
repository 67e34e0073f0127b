//! One job.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Nanoseconds since 1970, by the time of the log's entries.
pub type Time = u64;

/// The nanoseconds of a second.
pub const SECOND: Time = 1_000_000_000;

/// The connection of a client. No other one has the same numbers, also after its replica has started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Client {
    /// The replica to which the client is connected.
    pub replica: u64,
    /// The number of the connection.
    pub connection: u64,
}

/// The priority and the times of a job, as its client asks for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Jobs with smaller numbers come first.
    #[serde(rename = "p")]
    pub priority: u32,
    /// Seconds before the job is ready.
    #[serde(rename = "d", default, skip_serializing_if = "is_default")]
    pub delay: u32,
    /// Seconds that a worker has for the job.
    #[serde(rename = "t")]
    pub time_to_run: u32,
}

/// Where a job is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Place {
    /// A client can reserve it.
    Ready,
    /// It becomes ready at this time.
    Delayed(Time),
    /// A client works on it, until this time at most.
    Reserved(Client, Time),
    /// It stays until somebody kicks it. The number gives the order of burials.
    Buried(u64),
}

impl Place {
    /// Returns the time at which the job becomes ready by itself.
    pub fn deadline(self) -> Option<Time> {
        match self {
            Self::Delayed(time) | Self::Reserved(_, time) => Some(time),
            Self::Ready | Self::Buried(_) => None,
        }
    }
}

/// How often something happened to a job. Each count stays at the largest number once it is there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// It was reserved.
    pub reserves: u32,
    /// The time of a worker was over.
    pub timeouts: u32,
    /// A client gave it back.
    pub releases: u32,
    /// A client buried it.
    pub buries: u32,
    /// It was kicked.
    pub kicks: u32,
}

/// A job. Its fields have short serialized names, because a snapshot repeats them for every job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The name of its tube.
    #[serde(rename = "t")]
    pub tube: String,
    /// The priority and the times.
    #[serde(rename = "o")]
    pub order: Order,
    /// The client's own data: the work to do.
    #[serde(rename = "b")]
    pub body: Bytes,
    /// When it was put in.
    #[serde(rename = "c")]
    pub created: Time,
    /// Where it is.
    #[serde(rename = "p")]
    pub place: Place,
    /// The counts of its reservations, timeouts and so on.
    #[serde(rename = "h", default, skip_serializing_if = "is_default")]
    pub history: History,
}

impl Job {
    /// Returns when the time of a worker is over who begins now.
    pub fn end_of_run(&self, now: Time) -> Time {
        now + Time::from(self.order.time_to_run.max(1)) * SECOND
    }
}

/// Snapshots contain the name of every field, so omitting default values makes them much smaller.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
