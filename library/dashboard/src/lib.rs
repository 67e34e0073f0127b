//! The web dashboard, which displays a running cluster and replays recordings.
//!
//! - [`frame`] defines the data that is displayed.
//! - [`feed`] broadcasts frames to subscribers.
//! - [`handlers`] contains the HTTP handlers and serves the static files.
//!
//! The front end is in the `web` directory and needs no build step.

#[cfg(feature = "answers")]
pub mod feed;
pub mod frame;
#[cfg(feature = "answers")]
pub mod handlers;
