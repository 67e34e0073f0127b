//! Conformance checks for applications of [Little Raft](littleraft). Add this crate as a
//! dev-dependency, and call a check from a test. It returns the first violated requirement.
//!
//! | Implementation | Check |
//! |---|---|
//! | [`StateMachine`](littleraft::StateMachine) | [`state_machine()`] |
//! | [`DurableStateMachine`](littleraft::raw::DurableStateMachine) | [`durable_state_machine`] |
//! | [`Cluster`](littleraft::transport::Cluster) | [`cluster()`] |
//!
//! To read the source, start with `state_machine.rs`.

#![warn(missing_debug_implementations)]

mod conformance;
#[doc(hidden)]
pub mod internal;

pub use conformance::{Violation, cluster, durable_state_machine, state_machine};
