//! The replica's logic without its threads: the runtime calls it, and so does the simulator, in an order of its own.
//!
//! An [`Engine`] joins the algorithm to those who wait for its answers: [`EngineInput`]s in, [`EngineOutputs`] out. A
//! [`LogWriter`], an [`Applier`] and [`Files`] carry the outputs out, and report to the engine by further inputs. So do the
//! [`PieceReader`]s of the snapshots that it sends. When the engine's [`deadline`](Engine::deadline) has come, it is
//! [woken](Engine::wake), after all inputs from before.
//!
//! Nothing here reads a clock, starts a thread or waits for another one. Open `engine.rs` first. Then each folder has one subject:
//! `waiting` (who waits for which entry), `machine` (how entries reach the state machine), `snapshots` (how a snapshot gets to a
//! follower), `starting`, and `observed`.

mod address_changes;
mod config;
#[expect(clippy::module_inception, reason = "the folder's main file")]
mod engine;
mod inputs;
mod joining;
mod log_writer;
mod machine;
mod observed;
mod outputs;
mod recorded;
mod snapshots;
mod starting;
#[cfg(test)]
pub(crate) mod tests;
mod waiting;

use std::time::Duration;

use little_raft_core::Now;

pub use config::EngineConfig;
pub use engine::Engine;
pub use inputs::{EngineInput, TransferRequest};
pub use joining::{JOIN_TIMEOUT, check_expected, may_be_expected};
pub use log_writer::{LogOutcome, LogWork, LogWriter};
pub use machine::applier::{
    Applied, Applier, ApplierConfig, ApplyWork, Batch, Done, Export, Job, SourceWanted,
};
pub use machine::digests::{DigestCommand, DigestReport};
pub use machine::replicated::Replicated;
pub(crate) use machine::retry::Pause;
pub use machine::sessions::{SessionCommand, Sessions};
pub(crate) use machine::skips::Agreement;
pub use machine::skips::SkipCommand;
pub use outputs::EngineOutputs;
pub use recorded::{Frame, RecordedRaft, Recording, sum};
pub use snapshots::files::{FileWork, Files, StoredPiece};
pub(crate) use snapshots::pieces::read_with;
pub use snapshots::pieces::{FullSnapshot, PieceWriter};
pub use snapshots::snapshot_sender::Reading;
pub use snapshots::source::{Label, PieceReader, Source};
pub use starting::missing_state::{MissingState, SnapshotRefused};
#[cfg(feature = "wal")]
pub(crate) use starting::recovery::newest_membership;
pub use starting::start::{Begun, Opening};
pub use waiting::changes::ChangeRequest;
pub use waiting::ended::EndedWaits;
pub use waiting::outcome::{Ended, Outcome, Waiter};
pub use waiting::reads::ReadTask;
pub use waiting::submission::Submission;

pub use crate::pending::{Abandoned, Answer, Wait};
pub use crate::storage::save;

/// How long a refused proposal waits before it is sent to the same leader again.
const RETRY: Duration = Duration::from_millis(20);

/// Returns the time so long after `now`, on the monotonic clock.
fn after(now: Now, duration: Duration) -> u64 {
    let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    now.monotonic.saturating_add(nanos)
}
