//! Fault injection for tests. The conformance checks for state machines and transports are in the
//! crate `littleraft-testing`.

pub use crate::transport::partition::Partition;
