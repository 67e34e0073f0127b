//! Shared helpers for the benchmarks: summary statistics, text and JSON reports, and a
//! three-process cluster.

mod child;
mod cluster;
mod delayed;
mod disk;
mod figures;
mod flags;
mod flood;
mod floor;
mod report;
mod shop;
mod temp;
mod transfer;

pub use child::{Counter, MemberStatus, WriteStats, run_replica_if_child};
pub use cluster::{Cluster, Member};
pub use disk::ObservedDisk;
pub use figures::{Spread, median};
pub use flags::{Flags, parse_seconds};
pub use flood::Outcomes;
pub use floor::{Floor, FloorStats};
pub use report::{Bound, Report};
pub use shop::{Command, Order, Shop};
pub use temp::temp_dir_in;
