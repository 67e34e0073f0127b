//! A whole cluster of Little Raft in one thread, with simulated time, network, disks and clients.
//!
//! Equal seeds have equal runs, byte for byte. While faults happen, checks that don't use the library's code examine
//! each step. Then a part of the cluster is repaired and must work again, and at last all of it is.
//!
//! [`simulate`] runs your own state machine:
//!
//! ```
//! use little_raft_sim::{Histogram, simulate};
//!
//! simulate(Histogram::default, |chance| vec![chance.below(10) as u8], 1..=3).unwrap();
//! ```
//!
//! Without optimisation it is slow. These lines in your workspace's `Cargo.toml` halve the time of a test:
//!
//! ```toml
//! [profile.dev.package]
//! crc32c.opt-level = 2
//! littleraft-core.opt-level = 1
//! littleraft-sim.opt-level = 1
//! littleraft-wal.opt-level = 1
//! my-crate.opt-level = 1          # the crate with the test
//! ```

mod batch;
mod clock;
mod cluster;
mod coverage;
mod journal;
mod random;
mod report;

pub use batch::in_order;
pub use cluster::{
    Chance, Duties, Failed, Faults, Histogram, Options, Passed, SimDisk, Simulation, simulate,
    simulate_durable,
};
pub use coverage::Coverage;
pub use report::{Report, Violation};
