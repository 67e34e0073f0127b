//! The wrappers around the user's state machine, and the record of what it has applied.

pub(crate) mod ledger;
pub(crate) mod probe;
mod staging;
mod stored;

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;

/// A state machine that can be simulated, because the ledger can record its responses.
pub(crate) trait Simulated: RawStateMachine<Response: Debug> {}

impl<M: RawStateMachine<Response: Debug>> Simulated for M {}
