//! Replica status and events, for monitoring.

mod connections;
pub(crate) mod event;
mod freshness;
pub(crate) mod membership;
pub(crate) mod shared;
mod types;

pub use self::event::{Diagnostic, Event, Repair};
pub use crate::runtime::limit::RequestCounts;
pub use crate::state_machine::replicated::digests::DigestMismatch;
pub use littleraft_core::{Campaign, State};

pub use self::types::{ApplyError, Follower, Status};
