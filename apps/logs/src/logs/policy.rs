//! The cluster's policy. It is part of the replicated state, so that the flags of one replica can
//! neither delete lines nor disable authentication.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::line::{SECOND, Time};

/// An hour in nanoseconds.
pub const HOUR: Time = 3_600 * SECOND;

/// The retention policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The maximum age of a line, in nanoseconds.
    pub age: Time,
    /// The maximum uncompressed size of all lines.
    pub bytes: u64,
}

/// The settings that all replicas share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Which lines are kept.
    pub keep: Retention,
    /// Whether a replica without users must reject all clients.
    pub requires_auth: bool,
}

/// A partial update of a [`Policy`]. `None` leaves a setting unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct PolicyChange {
    pub age: Option<Time>,
    pub bytes: Option<u64>,
    pub requires_auth: Option<bool>,
}

impl Default for Policy {
    fn default() -> Self {
        let age = 168 * HOUR;
        let bytes = 10 << 30;
        Retention { age, bytes }.into()
    }
}

impl From<Retention> for Policy {
    fn from(keep: Retention) -> Self {
        Self {
            keep,
            requires_auth: false,
        }
    }
}

impl Policy {
    /// Returns this policy with a change applied.
    pub fn with(self, change: PolicyChange) -> Self {
        Self {
            keep: Retention {
                age: change.age.unwrap_or(self.keep.age),
                bytes: change.bytes.unwrap_or(self.keep.bytes),
            },
            requires_auth: change.requires_auth.unwrap_or(self.requires_auth),
        }
    }
}

/// Uses the syntax of the flags.
impl fmt::Display for Policy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.keep.age / HOUR;
        let mib = self.keep.bytes >> 20;
        let auth = self.requires_auth;
        write!(
            out,
            "--retention-hours {hours} --retention-mib {mib} --require-auth {auth}"
        )
    }
}
