//! The built-in storage and transports.

mod memory_cluster;
#[cfg(feature = "net")]
mod tcp;
#[cfg(feature = "wal")]
mod upkeep;
#[cfg(feature = "wal")]
mod wal;

pub use memory_cluster::MemoryCluster;
#[cfg(feature = "net")]
pub use tcp::TcpCluster;
#[cfg(all(feature = "net", feature = "internals"))]
pub use tcp::who_listens;
#[cfg(feature = "wal")]
pub use wal::WalStorage;
#[cfg(all(feature = "wal", feature = "net"))]
pub use wal::open_failed;
