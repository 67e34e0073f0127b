//! Watches, which notify clients of every write to a range of keys.
//!
//! Events are not buffered per watch. A stream reads events from the store when its client is ready
//! for them, so a slow client uses little memory and does not delay other clients:
//!
//! ```text
//!   store --latest revision--> hub --first revision to read--> stream's mailbox --> next response
//!                                  (only if one of its watches covers the key)
//! ```

mod follow;
mod hub;
mod mailbox;
mod source;
mod stream;
#[cfg(test)]
mod tests;

pub use follow::EventFollower;
pub use hub::Hub;
pub use stream::{Responses, Stream};
