//! Settings for a [`Builder`](crate::Builder).

pub use littleraft_core::Timing;
#[cfg(feature = "tls")]
pub use littleraft_net::Certificates;
#[cfg(feature = "net")]
pub use littleraft_net::Tls;

pub use crate::options::{BootstrapOptions, Options};
pub use crate::repair::RepairOptions;
