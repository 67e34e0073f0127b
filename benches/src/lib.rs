//! Shared helpers for the benchmarks: summary statistics, text and JSON reports, a three-process
//! cluster, and a server that accepts etcd's flags.

mod child;
mod figures;
mod group;
mod options;
mod report;

pub use child::{Counter, WriteStats, run_replica_if_child};
pub use figures::{Spread, median};
pub use group::{Group, Member, MemberStatus};
pub use littleraft_launcher::{Addresses, Product, Server};
pub use options::Options;
pub use report::{Bound, Report};
