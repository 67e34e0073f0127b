//! Shared code of the fuzz targets in `fuzz_targets` and `server/fuzz`.
//!
//! No external input may cause a panic or a disproportionate allocation. `testing/README.md`
//! explains how to run the targets.

mod corruption;
mod decoded;
pub mod files;
mod memory;

pub use corruption::{Corruption, forge_trailing_checksum, u32_at};
pub use decoded::Decoded;
pub use memory::with_allocation_limit;
