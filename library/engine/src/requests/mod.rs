//! Pending proposals, reads, leader queries and membership changes, and their deadlines.

pub(crate) mod changes;
pub(crate) mod completions;
pub(crate) mod deadlines;
pub(crate) mod leader_queries;
pub(crate) mod numbers;
pub(crate) mod outcome;
pub(crate) mod proposals;
pub(crate) mod reads;
