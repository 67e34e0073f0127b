//! Fixtures and scenarios for the end-to-end tests of the apps.
//!
//! A [`Process`] is one replica, and a [`Cluster`] starts and administers several of them. The
//! modules [`data_dir`] and `full_disk` contain the scenarios that every app must pass.

mod cluster;
pub mod data_dir;
#[cfg(target_os = "linux")]
pub mod full_disk;
mod process;
pub mod tls;

pub use cluster::Cluster;
pub use process::Process;

/// Converts a condition to a result for [`eventually`](littleraft_test_support::eventually).
pub fn ensure(condition: bool, error: impl Into<String>) -> Result<(), String> {
    condition.then_some(()).ok_or_else(|| error.into())
}
