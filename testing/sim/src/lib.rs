//! A deterministic simulator that runs a Little Raft cluster on one thread, with simulated time,
//! network, disks and clients.
//!
//! The same seed always produces the same run. While faults are being injected, each step is
//! verified by checks that are independent of the library's code. After the fault phase, the faults
//! end on a majority of the hosts, and then on all of them. Each time, the cluster must make
//! progress.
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
//!
//! To read the source, start with `scenarios/mod.rs`, which lists the phases of a run. Then follow
//! an event through `driver.rs`, `world/scheduling.rs` and `world/steps.rs`. A new random fault
//! belongs in `fault.rs` and `injection/mod.rs`, and its coverage points in
//! `simulation/coverage_points.rs`.

mod actors;
mod addresses;
mod batch;
mod bootstrap;
mod checks;
mod clients;
mod clock;
mod corruption;
mod coverage;
mod disk_faults;
mod driver;
mod events;
mod fault;
mod histogram;
mod host;
mod injection;
mod journal;
mod operator;
#[cfg(test)]
mod real_threads;
mod report;
mod scenarios;
mod settings;
mod simulation;
mod slow_links;
mod state_machine;
mod volumes;
mod world;

pub use batch::in_order;
pub use coverage::Coverage;
pub use fault::Faults;
pub use histogram::Histogram;
pub use host::leader_tasks::LeaderTasks;
pub use littleraft_testing::internal::disk::SimDisk;
pub use report::{Report, Violation};
pub use settings::Options;
pub use simulation::runs::Simulation;
pub use simulation::{Chance, Failed, Passed, simulate, simulate_durable};
