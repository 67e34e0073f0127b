//! The built-in storage.

mod maintenance;
mod wal;

pub use wal::{WalStorage, open_failed};
