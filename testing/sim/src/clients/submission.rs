//! Checks three guarantees for proposals, in addition to the correctness of their responses:
//!
//! - A proposal has an unknown outcome only if one of the three documented causes applies.
//! - Every error reports its actual cause.
//! - Commands submitted to the same replica are applied in submission order.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::state_machine::ledger::{Incarnation, Ledger};

/// The state of a replica at the time a command was submitted to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Submission {
    pub(crate) incarnation: Incarnation,
    /// The time on the replica's monotonic clock.
    pub(crate) at: u64,
    /// The command's timeout.
    pub(crate) timeout: Duration,
    /// The number of snapshot installations that the replica had started.
    pub(crate) installs: u64,
    /// The replica's term.
    pub(crate) term: u64,
    /// The only term in which the command may be applied.
    pub(crate) required_term: Option<u64>,
}

impl Submission {
    /// Returns this submission with a different timeout.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns this submission, optionally restricted to one term.
    pub(crate) fn with_required_term(self, required_term: Option<u64>) -> Self {
        Self { required_term, ..self }
    }
}

/// Checks that each replica's commands were applied in submission order. `submissions` is keyed by
/// tag, and tags increase over time.
pub(super) fn check_order(submissions: &BTreeMap<u64, Submission>, ledger: &mut Ledger) {
    let mut last = BTreeMap::new();
    for (&tag, submission) in submissions {
        let Some((at, _)) = ledger.find(tag) else {
            continue;
        };
        if let Some((before, _)) = last
            .insert(submission.incarnation, (tag, at))
            .filter(|(_, earlier_at)| *earlier_at > at)
        {
            let first = ledger.show(before);
            let second = ledger.show(tag);
            let text = format!(
                "{} received {first} before {second}, but they were applied in reverse order",
                submission.incarnation
            );
            ledger.violate("command order", text);
        }
    }
}
