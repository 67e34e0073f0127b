//! Settings for a [`Builder`](crate::Builder).

pub use little_raft_core::Timing;
#[cfg(feature = "tls")]
pub use little_raft_net::Certificates;
#[cfg(feature = "net")]
pub use little_raft_net::Tls;
pub use little_raft_node::RepairOptions;

pub use crate::options::{BootstrapOptions, Options};
