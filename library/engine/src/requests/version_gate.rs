//! Keeps commands that need a newer cluster version out of the log.
//!
//! The cluster version never decreases, so a command may be proposed as soon as this replica has
//! applied the required version. If the locally applied version is lower, the replica may simply be
//! lagging. In that case, the command waits for a read barrier that was started after the command
//! was submitted. The command is rejected only if the version is still too low once that barrier
//! has completed.

use crate::error::ProposeError;
use crate::requests::submission::Submission;

/// The applied cluster version, and the progress of the barriers, which are identified by their
/// tickets.
#[derive(Default)]
pub(crate) struct VersionGate {
    pub(crate) version: u32,
    /// The latest barrier, and its read index once the leader has confirmed it.
    requested: u64,
    index: Option<u64>,
    /// The latest barrier whose read index is applied.
    passed: u64,
}

impl VersionGate {
    /// Records the arrival of a command.
    pub(super) fn arrive<R>(&self, submission: &mut Submission<R>) {
        submission.previous_barrier = self.requested;
    }

    /// Returns whether the command must wait for a barrier before it can be accepted or rejected.
    pub(super) fn holds<R>(&self, submission: &Submission<R>) -> bool {
        submission.min_version > self.version && self.passed <= submission.previous_barrier
    }

    /// Returns whether the command is waiting for a barrier that has not been requested yet.
    pub(super) fn needs_barrier<R>(&self, submission: &Submission<R>) -> bool {
        self.holds(submission) && self.requested == submission.previous_barrier
    }

    /// Returns an error if the command must be rejected. Call this once the command is no longer
    /// waiting for a barrier.
    pub(super) fn rejection<R>(&self, submission: &Submission<R>) -> Option<ProposeError> {
        (submission.min_version > self.version).then_some(ProposeError::UpgradeRequired {
            min_version: submission.min_version,
            cluster_version: self.version,
        })
    }

    pub(crate) fn requested(&mut self, ticket: u64) {
        (self.requested, self.index) = (ticket, None);
    }

    pub(crate) fn confirmed(&mut self, ticket: u64, index: u64, applied: u64) {
        if ticket == self.requested {
            self.index = Some(index);
            self.applied(applied);
        }
    }

    pub(crate) fn applied(&mut self, applied: u64) {
        if self.index.is_some_and(|index| index <= applied) {
            self.passed = self.requested;
        }
    }
}
