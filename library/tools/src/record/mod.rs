//! Replay of the flight recorder, which holds the last few hours of a replica's inputs.
//!
//! A replica with the built-in storage records every input to its Raft core in the `record`
//! subdirectory of its data directory. Only the length of each command is recorded, not its
//! content. Because the core is deterministic, [`timeline`] can replay the inputs and show the
//! cause of each election:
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
