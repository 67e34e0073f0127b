//! Helpers that the tests of the library and of the server share.
//!
//! Without the feature `disk`, this crate depends on no other crate of the repository. Declare it
//! as a dev-dependency without a version, which Cargo omits when it publishes.

mod address;
#[cfg(feature = "tls")]
mod authority;
#[cfg(feature = "disk")]
mod faulty_disk;
mod files;
pub mod fixtures;
mod relay;
mod saved;
mod seeds;
mod skipped;
mod wait;
mod watchdog;

pub use address::free_address;
#[cfg(feature = "tls")]
pub use authority::{Authority, Issued, Side};
#[cfg(feature = "disk")]
pub use faulty_disk::FaultyDisk;
pub use files::copy_dir;
pub use relay::Relay;
pub use saved::saved_forms;
pub use seeds::seeds;
pub use skipped::skipped;
#[cfg(feature = "tokio")]
pub use wait::eventually_async;
pub use wait::{eventually, until, until_some};
pub use watchdog::Watchdog;
