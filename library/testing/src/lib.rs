//! Test an application of [Little Raft](littleraft) under faults, on virtual time.
//!
//! A [`Test`] runs real replicas on simulated hosts, with a simulated network and simulated disks.
//! Your code gets ordinary [`Replica`](littleraft::Replica) handles, and shares tokio's paused
//! clock with them. An hour of cluster time takes seconds, and a seed always produces the same run.
//!
//! ```
//! # use littleraft::{Context, StateMachine};
//! # #[derive(Default, serde::Serialize, serde::Deserialize)]
//! # struct Counter(u64);
//! # impl StateMachine for Counter {
//! #     type Command = u64;
//! #     type Response = u64;
//! #     fn apply(&mut self, add: u64, _: &Context) -> u64 { self.0 += add; self.0 }
//! # }
//! use littleraft_testing::{App, Test};
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() {
//! // In a function with `#[tokio::test(start_paused = true)]`:
//! let test = Test::new(App::new(Counter::default)).seeds(1..=10);
//! test.run(async |cluster| {
//!     let leader = cluster.leader().await;
//!     cluster.replica(leader).propose(1).await.unwrap();
//!     cluster.crash(leader);
//!     assert_eq!(cluster.any().await.propose(1).await, Ok(2));
//!     assert_eq!(cluster.assert_agreement(|counter| counter.0).await, 2);
//! })
//! .await;
//! # }
//! ```
//!
//! Start with the guide "Test a service" in `littleraft::guide::testing`. With the feature
//! `groups`, `App::groups` runs several groups of `littleraft-groups` on each host.
//!
//! # Conformance checks
//!
//! Each check returns the first requirement that an implementation violates. They run on real time.
//!
//! | Implementation | Check |
//! |---|---|
//! | [`StateMachine`](littleraft::StateMachine) | [`state_machine()`] |
//! | [`DurableStateMachine`](littleraft::raw::DurableStateMachine) | [`durable_state_machine`] |
//! | [`Cluster`](littleraft::Cluster) | [`cluster()`] |
//!
//! To read the source, start with `test_cluster/run.rs`.

#![warn(missing_debug_implementations)]
// Labels the items that need a feature.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod conformance;
#[doc(hidden)]
pub mod internal;
mod test_cluster;

pub use conformance::{Violation, cluster, durable_state_machine, state_machine};
#[doc(inline)]
pub use littleraft::internal::Work;
pub use test_cluster::{App, Test, TestCluster};
