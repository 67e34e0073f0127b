//! Pending proposals, reads, leader queries and membership changes, and their deadlines.

pub(crate) mod changes;
pub(crate) mod deadlines;
pub(crate) mod ended;
pub(crate) mod numbers;
pub(crate) mod outcome;
pub(crate) mod proposals;
pub(crate) mod questions;
pub(crate) mod reads;
pub(crate) mod submission;
pub(crate) mod version_gate;
