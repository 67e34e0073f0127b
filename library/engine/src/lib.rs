//! The logic of a Little Raft replica, without threads, clocks or sockets.
//!
//! Most applications should use the `littleraft` crate, which runs this engine on threads and
//! re-exports the user-facing types. Use this crate to drive a replica yourself, as the
//! deterministic simulator does. Its other items may change in any release.
//!
//! An [`Engine`] connects the Raft algorithm to the callers that wait for it: [`Engine::step`]
//! consumes [`EngineInput`]s and produces [`EngineOutputs`]. The driver passes the outputs to a
//! [`LogWriter`], an [`Applier`] and a [`FileWorker`], returns their results as further inputs, and
//! takes the next step no later than at [`Engine::deadline`].
//!
//! To read the source, start with `engine/mod.rs`. `requests` tracks pending requests, `machine`
//! applies entries, `snapshots` transfers snapshots, `startup` restores the stored state,
//! `join` finds the cluster, `addresses` locates the peers, and `telemetry` produces events.

#![warn(missing_debug_implementations)]

pub mod context;
pub mod encoding;
pub mod error;
pub mod event;
pub mod identity;
pub mod join;
#[cfg(test)]
mod memory_storage;
pub mod pending;
pub mod proposal;
pub mod raw;
pub mod read;
pub mod session;
pub mod storage;

mod addresses;
mod backlog;
mod backoff;
pub mod callback;
mod config;
mod corruption;
mod engine;
mod file_worker;
mod health;
mod inputs;
mod log_writer;
mod machine;
mod outputs;
mod requests;
mod snapshots;
mod startup;
mod state_machine;
mod telemetry;
#[cfg(test)]
pub(crate) mod tests;
mod time;
mod unavailable;

pub use addresses::is_valid_address;
pub use backoff::Backoff;
pub use config::EngineConfig;
pub use context::Context;
pub use corruption::Corruption;
pub use engine::Engine;
pub use file_worker::{FileWork, FileWorker};
pub use inputs::{EngineInput, StoredChunk, TransferRequest};
pub use log_writer::{LogOutcome, LogWork, LogWriter};
pub use machine::applier::{
    APPLY_SLICE, Applied, Applier, ApplierConfig, ApplyOutcome, ApplyWork, Batch, Export,
    SnapshotJob,
};
pub use machine::digests::{DigestCommand, DigestMismatch, DigestReport};
pub use machine::replicated::Replicated;
pub use machine::retry::{Pause, is_disk_full};
pub use outputs::EngineOutputs;
pub use pending::{Abandoned, Responder, Wait};
pub use requests::changes::ChangeRequest;
pub use requests::completions::Completions;
pub use requests::outcome::{Outcome, ProposalResult, Waiter};
pub use requests::proposals::Submission;
pub use requests::reads::ReadTask;
pub use session::table::{SessionCommand, Sessions, library_state};
pub use snapshots::snapshot_sender::SnapshotRead;
pub use snapshots::source::{ChunkReader, SnapshotLabel, Source, SourceRequest};
pub use snapshots::stream::{ChunkWriter, FullSnapshot, read_with};
pub use startup::open_log::OpenLog;
pub use startup::reconcile::{has_unreplicated_data, newest_membership, persisted_meta};
pub use startup::start::{StartingReplica, Workers};
pub use state_machine::StateMachine;
