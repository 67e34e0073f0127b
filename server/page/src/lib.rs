//! The page that shows a running group, and replays what happened to it.
//!
//! - [`frame`] has what the page shows.
//! - [`moments`] takes it from those who see it to those who watch.
//! - [`answers`] has the page's files, and all else that a browser asks for.
//!
//! The page itself is in `web`, without a build step.

#[cfg(feature = "answers")]
pub mod answers;
pub mod frame;
#[cfg(feature = "answers")]
pub mod moments;
