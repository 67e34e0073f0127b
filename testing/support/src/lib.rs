//! Helpers that the tests of the library and of the apps share.
//!
//! This crate depends on no other crate of the repository, so that the tests of any crate can use
//! it. Declare it as a dev-dependency without a version, which Cargo omits when it publishes.

mod address;
#[cfg(feature = "tls")]
mod authority;
mod skipped;
mod wait;

pub use address::free_address;
#[cfg(feature = "tls")]
pub use authority::{Authority, Issued, Side};
pub use skipped::skipped;
#[cfg(feature = "tokio")]
pub use wait::eventually_async;
pub use wait::{eventually, until, until_some};
