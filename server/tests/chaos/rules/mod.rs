//! Invariants that client histories must satisfy under any fault.

pub mod fencing;
pub mod leases;
pub mod watches;
