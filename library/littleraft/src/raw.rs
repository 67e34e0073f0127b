//! State machines with their own encoding, snapshot format or storage.
//!
//! Most applications only need [`StateMachine`](crate::StateMachine). Implement [`RawStateMachine`]
//! to control the bytes in the log and in snapshots, and also [`DurableStateMachine`] if the state
//! is stored on disk.

pub use crate::state_machine::encoding::Encoding;
pub use crate::state_machine::raw::{
    Durable, DurableStateMachine, InMemory, Kind, LibraryState, RawStateMachine, Snapshot, Stager,
    fatal,
};
pub use bytes::Bytes;
pub use littleraft_core::{LeaderQuery, LogId};

pub use crate::replica::export::ExportedSnapshot;
