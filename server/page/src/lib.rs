//! The web dashboard, which displays a running cluster and replays recordings.
//!
//! - [`frame`] defines the data that is displayed.
//! - [`moments`] broadcasts frames to subscribers.
//! - [`answers`] contains the HTTP handlers and serves the static files.
//!
//! The front end is in the `web` directory and needs no build step.

#[cfg(feature = "answers")]
pub mod answers;
pub mod frame;
#[cfg(feature = "answers")]
pub mod moments;
