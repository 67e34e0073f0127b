//! The record of a replica: all that it was told in its last hours.
//!
//! A replica with the built-in storage keeps a record in the folder `record` of its data directory: all that its algorithm was told, commands
//! by their length only. The algorithm is deterministic. So [`timeline`] runs it again, and finds why each election began:
//!
//! ```no_run
//! use std::path::PathBuf;
//!
//! use little_raft_tools::record;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! for timed in record::timeline(&["data-1", "data-2", "data-3"].map(PathBuf::from))? {
//!     println!("{} {}: {}", timed.time, timed.replica, timed.event);
//! }
//! # Ok(())
//! # }
//! ```

pub mod playback;
pub mod player;
pub mod simulated;
mod timeline;

pub use timeline::timeline_of;
pub use timeline::{PlayError, TimedEvent, timeline};
