//! The callers that wait: for proposals, reads, questions and changes of members. And their deadlines.

pub(in crate::engine) mod changes;
pub(in crate::engine) mod deadlines;
pub(in crate::engine) mod ended;
pub(in crate::engine) mod numbers;
pub(in crate::engine) mod outcome;
pub(in crate::engine) mod proposals;
pub(in crate::engine) mod questions;
pub(in crate::engine) mod reads;
pub(in crate::engine) mod submission;
mod timed;
