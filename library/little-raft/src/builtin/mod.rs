//! The parts that come with the library, fitted to its traits: a log in files, TCP, and both in memory.

mod memory_cluster;
mod memory_storage;
#[cfg(feature = "net")]
mod tcp;
#[cfg(feature = "wal")]
mod upkeep;
#[cfg(feature = "wal")]
mod wal;

#[cfg(feature = "tls")]
pub use little_raft_net::Certificates;
#[cfg(feature = "net")]
pub use little_raft_net::Tls;

pub use memory_cluster::{MemoryCluster, MemoryLink};
pub use memory_storage::MemoryStorage;
#[cfg(feature = "net")]
pub use tcp::{TcpCluster, who_listens};
#[cfg(feature = "wal")]
pub use wal::WalStorage;
