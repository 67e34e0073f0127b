//! The state machine, which applies commands to the jobs and wakes waiting clients.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use apps_common::{DiskSpace, Recoverable, Recovery, Restorable, unix_nanos};
use bytes::Bytes;
use littleraft::raw::LeaderQuery;
use littleraft::{Context, StateMachine};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::job::{Client, Schedule, Time};
use crate::jobs::{Jobs, reservations_of};

/// A replicated command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Adds a job. The response is its ID.
    Put {
        tube: String,
        #[serde(rename = "order")]
        schedule: Schedule,
        body: Bytes,
    },
    /// Reserves the next job from these tubes. The response is its ID.
    Reserve { client: Client, tubes: Vec<String> },
    /// Reserves a specific job.
    ReserveJob { client: Client, id: u64 },
    /// Deletes a job.
    Delete { client: Client, id: u64 },
    /// Releases a reserved job.
    Release {
        client: Client,
        id: u64,
        priority: u32,
        delay: u32,
    },
    /// Buries a reserved job.
    Bury {
        client: Client,
        id: u64,
        priority: u32,
    },
    /// Restarts the time-to-run (TTR) timer of a reserved job.
    Touch { client: Client, id: u64 },
    /// Makes buried or delayed jobs ready. The response is the number of affected jobs.
    Kick { tube: String, bound: u32 },
    /// Makes a buried or delayed job ready.
    KickJob { id: u64 },
    /// Pauses reservations from a tube.
    Pause { tube: String, seconds: u32 },
    /// Releases the jobs of a client that has disconnected.
    Leave {
        client: Client,
        /// Whether the replica closed the connection, because of an error or a shutdown.
        is_replica_failure: bool,
    },
    /// Releases the jobs of all clients that were connected to a replica before it restarted.
    /// `first` is the ID of that replica's first client after the restart, or the highest ID if the
    /// replica is gone.
    Start { first: Client },
    /// A no-op, which allows another snapshot to be taken.
    Nothing,
}

/// The notification for waiting clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// Changes whenever a job may have become available.
    pub wakeups: u64,
}

/// The state machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Machine {
    /// The jobs.
    pub jobs: Jobs,
    digest: u64,
    #[serde(skip)]
    local: LocalState,
}

/// The unreplicated state that a state machine shares with its service. All clones refer to the
/// same state.
#[derive(Clone, Debug, Default)]
pub struct LocalState {
    /// Handles the other replicas' queries about disk space.
    pub disk: DiskSpace,
    /// Wakes the clients that are waiting for a job.
    pub availability: watch::Sender<Availability>,
    /// The highest value of [`Jobs::bytes`] since the last reset. This value is an upper bound on
    /// the size of the snapshots.
    pub peak_bytes: Arc<AtomicUsize>,
}

impl Machine {
    /// Creates a state machine without jobs.
    pub fn new(local: LocalState) -> Self {
        Self {
            local,
            ..Self::default()
        }
    }

    fn publish(&self) {
        let Self { jobs, local, .. } = self;
        local.peak_bytes.fetch_max(jobs.bytes(), Ordering::Relaxed);
        let availability = Availability {
            wakeups: jobs.wakeups,
        };
        local
            .availability
            .send_if_modified(|old| std::mem::replace(old, availability) != availability);
    }
}

impl StateMachine for Machine {
    type Command = Command;
    /// A job ID or a count, or `None` if the job is not available to the client.
    type Response = Option<u64>;

    /// Snapshot verification is disabled because it would hold another copy of the backlog in
    /// memory. Instead, a unit test checks that snapshots round-trip.
    const VERIFY_SNAPSHOTS: bool = false;

    fn apply(&mut self, command: Command, context: &Context) -> Option<u64> {
        let now = unix_nanos(context.time);
        self.jobs.advance(now);
        let response = execute(&mut self.jobs, now, command);
        // Mix the response into the digest, with the multiplier of Fibonacci hashing.
        let sum = self.digest.rotate_left(7) ^ response.unwrap_or(u64::MAX);
        self.digest = sum.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.publish();
        response
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        let deadline = self.jobs.next_deadline()?;
        Some(SystemTime::UNIX_EPOCH + Duration::from_nanos(deadline))
    }

    fn on_timer(&mut self, context: &Context) {
        self.jobs.advance(unix_nanos(context.time));
        self.publish();
    }

    /// A clone shares only the jobs' immutable bodies and the local state, which is not serialized.
    fn clone_for_snapshot(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn restore(&mut self, snapshot: Self) {
        let local = self.local.clone();
        *self = Self { local, ..snapshot };
        self.publish();
    }

    fn handle_query(&self, query: &LeaderQuery) -> Bytes {
        self.local.disk.handle_query(query)
    }

    fn digest(&self) -> Option<u64> {
        Some(self.digest)
    }
}

impl Restorable for Machine {
    /// The cluster name. Its numeric suffix is incremented with each format change, so that data
    /// directories in an older format are rejected.
    const CLUSTER_NAME: &str = "jobs-3";

    fn create(_: &Path) -> io::Result<Self> {
        Ok(Self::default())
    }
}

impl Recoverable for Machine {
    fn add_state(recovery: Recovery, _: &Path, _: u64) -> io::Result<Recovery> {
        Ok(recovery)
    }
}

fn execute(jobs: &mut Jobs, now: Time, command: Command) -> Option<u64> {
    match command {
        Command::Put {
            tube,
            schedule,
            body,
        } => Some(jobs.put(now, tube, schedule, body)),
        Command::Reserve { client, tubes } => jobs.reserve(now, client, &tubes),
        Command::ReserveJob { client, id } => jobs.reserve_job(now, client, id),
        Command::Delete { client, id } => jobs.delete(client, id),
        Command::Release {
            client,
            id,
            priority,
            delay,
        } => jobs.release(now, client, id, priority, delay),
        Command::Bury {
            client,
            id,
            priority,
        } => jobs.bury(client, id, priority),
        Command::Touch { client, id } => jobs.touch(now, client, id),
        Command::Kick { tube, bound } => Some(jobs.kick(&tube, bound)),
        Command::KickJob { id } => jobs.kick_job(id),
        Command::Pause { tube, seconds } => {
            jobs.pause(now, tube, seconds);
            None
        }
        Command::Leave {
            client,
            is_replica_failure,
        } => {
            if is_replica_failure {
                jobs.revoke(reservations_of(client));
            } else {
                jobs.leave(reservations_of(client));
            }
            None
        }
        Command::Start { first } => {
            let oldest = Client {
                connection: 0,
                ..first
            };
            jobs.revoke((oldest, 0, 0)..(first, 0, 0));
            None
        }
        Command::Nothing => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A replica stops if its digest differs, so another value would break rolling upgrades.
    #[test]
    fn digest_is_stable() {
        let client = Client {
            replica: 1,
            connection: 1,
        };
        let put = |priority| Command::Put {
            tube: "mail".into(),
            schedule: Schedule {
                priority,
                delay: 0,
                time_to_run: 60,
            },
            body: "hello".into(),
        };
        let commands = [
            put(2),
            put(1),
            Command::Reserve {
                client,
                tubes: vec!["mail".into()],
            },
            Command::Delete { client, id: 2 },
            Command::KickJob { id: 9 },
        ];
        let mut machine = Machine::default();
        for (index, command) in (1..).zip(commands) {
            machine.apply(command, &Context::new(index, SystemTime::UNIX_EPOCH));
        }
        assert_eq!(machine.digest(), Some(15_291_952_716_278_795_757));
    }
}
