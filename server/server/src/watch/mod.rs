//! Watches: clients that hear of each write to some keys.
//!
//! Nobody keeps events for a watch. A stream reads them from the store when its client can take them, so a slow client costs little
//! memory and delays nobody:
//!
//! ```text
//!   store --newest revision--> hub --first revision to read--> mailbox of a stream --> next answer
//!                                  (only if one of its watches wants the key)
//! ```

mod follow;
mod hub;
mod mailbox;
mod source;
mod stream;
#[cfg(test)]
mod tests;

pub use follow::Follow;
pub use hub::Hub;
pub use stream::{Answers, Stream};
