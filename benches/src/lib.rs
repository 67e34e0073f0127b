//! Helpers that the benchmarks share: measurements with their range, a report as text or JSON, a group of three
//! processes, and a server with etcd's flags.

mod child;
mod figures;
mod group;
mod options;
mod report;
mod server;

pub use child::{Pace, be_replica_if_asked};
pub use figures::{Spread, median};
pub use group::{Group, Member, RECORD_BYTES, Standing};
pub use options::Options;
pub use report::{Bound, Report};
pub use server::{Addresses, Product, Server};
