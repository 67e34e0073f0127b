//! Fault injection for tests. The test cluster and the conformance checks are in the crate
//! `littleraft-testing`.

pub use crate::transport::partition::Partition;
