//! A deterministic simulator that runs a Little Raft cluster on one thread, with simulated time,
//! network, disks and clients.
//!
//! The same seed always produces the same run. While faults are being injected, each step is
//! verified by checks that are independent of the library's code. After the fault phase, the
//! simulator repairs part of the cluster, and then the whole cluster. After each of these repairs,
//! it checks that the cluster makes progress.
//!
//! Use [`simulate`] to test your own state machine:
//!
//! ```
//! use littleraft_sim::{Histogram, simulate};
//!
//! simulate(Histogram::default, |chance| vec![chance.below(10) as u8], 1..=3).unwrap();
//! ```
//!
//! The simulator is slow without optimization. Add these lines to your workspace's `Cargo.toml` to
//! halve the test time:
//!
//! ```toml
//! [profile.dev.package]
//! crc32c.opt-level = 2
//! littleraft.opt-level = 1
//! littleraft-core.opt-level = 1
//! littleraft-sim.opt-level = 1
//! littleraft-wal.opt-level = 1
//! my-crate.opt-level = 1          # the crate with the test
//! ```

mod batch;
mod clock;
mod cluster;
mod coverage;
mod executor;
mod journal;
mod random;
mod report;

pub use batch::in_order;
pub use cluster::{
    Chance, Failed, Faults, Histogram, LeaderTasks, Options, Passed, SimDisk, Simulation, simulate,
    simulate_durable,
};
pub use coverage::Coverage;
pub use report::{Report, Violation};
