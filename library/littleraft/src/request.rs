//! The options and results of requests to a [`Replica`](crate::Replica).

pub use crate::proposal::{Committed, ProposeOptions};
pub use crate::session::{RequestId, Session};

pub use crate::replica::WeakReplica;
pub use crate::replica::leadership::Leadership;
pub use crate::replica::reads::StaleRead;
