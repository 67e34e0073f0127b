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

pub mod context;
pub mod encoding;
pub mod error;
pub mod event;
pub mod identity;
pub mod join;
pub mod memory_storage;
pub mod pending;
pub mod proposal;
pub mod raw;
pub mod read;
pub mod session;
pub mod storage;

mod addresses;
mod backlog;
pub mod callback;
mod config;
mod corruption;
mod engine;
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
mod unavailable;

use std::time::Duration;

use littleraft_core::Now;

pub use crate::pending::{Abandoned, Responder, Wait};
pub use addresses::is_valid_address;
pub use config::EngineConfig;
pub use context::Context;
pub use corruption::Corruption;
pub use engine::Engine;
pub use inputs::{EngineInput, TransferRequest};
pub use log_writer::{LogOutcome, LogWork, LogWriter};
pub use machine::applier::{
    Applied, Applier, ApplierConfig, ApplyOutcome, ApplyWork, Batch, Export, SnapshotJob,
    SourceRequest,
};
pub use machine::digests::{DigestCommand, DigestReport};
pub use machine::replicated::Replicated;
pub use machine::retry::{Pause, is_disk_full};
pub use machine::sessions::{SessionCommand, Sessions, library_state};
pub use outputs::EngineOutputs;
pub use requests::changes::ChangeRequest;
pub use requests::completions::Completions;
pub use requests::outcome::{Outcome, ProposalResult, Waiter};
pub use requests::proposals::Submission;
pub use requests::reads::ReadTask;
pub use snapshots::files::{FileWork, FileWorker, StoredChunk};
pub use snapshots::snapshot_sender::SnapshotRead;
pub use snapshots::source::{ChunkReader, SnapshotLabel, Source};
pub use snapshots::stream::{ChunkWriter, FullSnapshot, read_with};
pub use startup::open_log::OpenLog;
pub use startup::reconcile::{has_unreplicated_data, newest_membership, persisted_meta};
pub use startup::start::{StartingReplica, Workers};
pub use state_machine::StateMachine;

/// How long a driver applies a batch before it [yields](Applier::run_until), so that responses are
/// released and the engine can measure the apply rate.
pub const APPLY_SLICE: Duration = Duration::from_millis(100);

/// The backoff before a rejected proposal is resent to the same leader.
const RETRY: Duration = Duration::from_millis(20);

/// Returns the monotonic time `duration` after `now`.
fn after(now: Now, duration: Duration) -> u64 {
    let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    now.monotonic.saturating_add(nanos)
}

/// Returns whether there is a deadline and it has passed.
pub(crate) fn is_due(deadline: Option<u64>, now: littleraft_core::Now) -> bool {
    deadline.is_some_and(|deadline| deadline <= now.monotonic)
}
