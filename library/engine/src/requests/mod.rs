//! Pending proposals, reads, leader queries and membership changes, and their deadlines.

pub(crate) mod changes;
pub(crate) mod completions;
pub(crate) mod deadlines;
pub(crate) mod leader_queries;
pub(crate) mod numbers;
pub(crate) mod outcome;
pub(crate) mod proposals;
pub(crate) mod reads;

use std::time::Duration;

/// The backoff before a rejected proposal is resent to the same leader.
pub(crate) const RETRY: Duration = Duration::from_millis(20);
