//! The options and results of requests to a [`Replica`](crate::Replica).

pub use littleraft_engine::proposal::{Committed, ProposeOptions};
pub use littleraft_engine::session::{RequestId, Session};

pub use crate::leadership::Leadership;
pub use crate::replica::StaleRead;
