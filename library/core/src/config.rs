//! The settings of a replica.

use core::fmt;
use core::time::Duration;

use crate::{Identity, ReplicaId};

/// The settings of one replica. [`Config::new`] has sound defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// The cluster that the replica belongs to.
    pub cluster: u64,
    /// This replica.
    pub id: ReplicaId,
    /// The id of its data directory.
    pub directory_id: u64,
    /// The number of this start, as [`Identity::number_start`] makes it. It should be greater than at any earlier start.
    pub boot: u64,
    /// Whether it has joined a running group, and so is no initial member.
    pub has_joined: bool,
    /// The heartbeat interval and the election timeout.
    pub timing: Timing,
    /// Whether this replica is a witness: it has no state machine, so it answers no reads, and leads only to hand
    /// over. The membership must agree.
    pub witness: bool,
    /// Serve reads by leases instead of rounds of heartbeats. All replicas must have the same setting. Only safe if the
    /// clocks keep to the stated drift.
    pub leases: Option<Leases>,
    /// How long an initial member without data waits for the others to say whether the group exists already
    /// (rule 13). With zero it doesn't ask.
    pub bootstrap_wait: Duration,
    /// Whether an empty replica asks for the place of its former data directory, if the group knows it by one (rule 13).
    pub asks_for_renewal: bool,
    /// The seed of the random election timeouts. Id and boot are mixed in, so all replicas may have the same seed.
    pub seed: u64,
    /// The most bytes of entries in one message. A single larger entry is still sent.
    pub message_bytes_max: usize,
    /// The most bytes of entries that are on their way to a follower. One message is always sent.
    pub in_flight_bytes_max: usize,
    /// The most messages with entries that are on their way to a follower. With few, new proposals collect and leave
    /// together in the next message.
    pub in_flight_messages_max: usize,
    /// A leader refuses proposals while this many bytes of its entries are uncommitted.
    pub uncommitted_bytes_max: usize,
    /// The bytes of the newest entries that are kept in memory.
    pub cache_bytes_max: usize,
    /// The most bytes of entries that are given to the state machine at once.
    pub apply_bytes_max: usize,
}

impl Config {
    /// The defaults for a replica.
    pub fn new(identity: &Identity) -> Self {
        let mut initial_members = identity.initial_members.iter();
        Self {
            cluster: identity.cluster,
            id: identity.replica,
            directory_id: identity.directory_id,
            boot: identity.boot,
            has_joined: !initial_members.any(|member| member.id == identity.replica),
            timing: Timing::default(),
            witness: false,
            leases: None,
            bootstrap_wait: Duration::from_secs(10),
            asks_for_renewal: true,
            seed: identity.directory_id,
            message_bytes_max: 256 << 10,
            in_flight_bytes_max: 4 << 20,
            in_flight_messages_max: 8,
            uncommitted_bytes_max: 64 << 20,
            cache_bytes_max: 32 << 20,
            apply_bytes_max: 4 << 20,
        }
    }
}

/// The timeouts of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Timing {
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The least election timeout. Each timeout is drawn at random between once and twice this time, and is longer
    /// after terms without a leader.
    pub election: Duration,
}

impl Default for Timing {
    /// 50 ms and 400 ms, for replicas in one data centre.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election: Duration::from_millis(400),
        }
    }
}

impl Timing {
    /// Checks that a cluster can meet these timeouts.
    ///
    /// # Errors
    /// Unless the heartbeat interval is at least 1 ms, and the election timeout is at least 10 ms,
    /// at least two heartbeat intervals and at most an hour.
    pub fn check(&self) -> Result<(), ConfigError> {
        // Operating systems do not schedule threads reliably at shorter intervals.
        if self.heartbeat < Duration::from_millis(1) || self.election < Duration::from_millis(10) {
            return Err(ConfigError::Timing(*self));
        }
        self.check_consistency()
    }

    /// Checks only what the algorithm requires, because the model checker's clock has tiny units.
    pub(crate) fn check_consistency(&self) -> Result<(), ConfigError> {
        let is_ordered = self.heartbeat <= self.election / 2;
        if self.heartbeat.is_zero() || !is_ordered || self.election > Duration::from_secs(3600) {
            return Err(ConfigError::Timing(*self));
        }
        Ok(())
    }

    pub(crate) fn heartbeat_nanos(&self) -> u64 {
        nanos(self.heartbeat)
    }

    pub(crate) fn election_nanos(&self) -> u64 {
        nanos(self.election)
    }
}

/// The limits of leases (rule 8; thesis, section 6.4.1).
///
/// With each reply a follower promises for some time to vote for no other candidate. While a quorum's promises hold,
/// there can be no other leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Leases {
    /// The longest promise, whatever the election timeout is. A replica that starts votes for nobody for this time: it
    /// may have given such a promise before.
    pub longest: Duration,
    /// The most that two clocks can differ after that time. The leader subtracts it from each promise.
    pub drift: Duration,
}

/// Settings that can't work.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ConfigError {
    /// [`Timing::check`] refuses these timeouts.
    Timing(Timing),
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Timing(Timing {
            heartbeat,
            election,
        }) = self;
        write!(
            f,
            "heartbeat {heartbeat:?} with election timeout {election:?}: the heartbeat must be \
             at least 1ms, and the election timeout at least 10ms, at least twice the heartbeat \
             and at most an hour"
        )
    }
}

impl core::error::Error for ConfigError {}

pub(crate) fn nanos(duration: Duration) -> u64 {
    duration.as_nanos() as u64
}
