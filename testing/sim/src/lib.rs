//! A deterministic simulator that runs a Little Raft cluster on one thread, with simulated time,
//! network, disks and clients.
//!
//! The same seed always produces the same run. While faults are being injected, each step is
//! verified by checks that are independent of the library's code. After the fault phase, the faults
//! end on a majority of the hosts, and then on all of them. Each time, the cluster must make
//! progress.
//!
//! This crate tests the library and, with [`Simulation`], the server's state machine. It is not
//! published. Applications use the test cluster of `littleraft-testing`, which has the same host,
//! network and disk.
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
pub use littleraft_testing::internal::disk::{STATE_DIR, SimDisk};
pub use report::{Report, Violation};
pub use settings::Options;
pub use simulation::runs::Simulation;
pub use simulation::{Failed, Passed, WorkloadRng};
