//! The built-in storage and transports.

mod dialer;
mod maintenance;
mod memory_cluster;
#[cfg(feature = "net")]
mod tcp;
mod wal;

pub(crate) use dialer::Dialer;
pub use memory_cluster::MemoryCluster;
#[cfg(feature = "net")]
pub use tcp::TcpCluster;
pub use wal::WalStorage;
pub use wal::open_failed;
