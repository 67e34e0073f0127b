//! Logs events, and passes them to the application's listeners.

use std::sync::Arc;

use littleraft_core::{Campaign, RaftEvent, ReplicaId, StepDown};
use tracing::Level;

use super::detail::Detail;
use super::{Diagnostic, Event};
use crate::error::StopReason;
use crate::runtime::panics::contain_panic;

/// A user-supplied callback that receives events.
pub(crate) type Listener = Arc<dyn Fn(&Event) + Send + Sync>;

/// Logs a replica's events and passes them to its listeners. The replica's threads share it.
#[derive(Clone)]
pub(crate) struct Observer {
    id: ReplicaId,
    listeners: Arc<[Listener]>,
}

impl Observer {
    /// Creates the observer of replica `id`.
    pub(crate) fn new(id: ReplicaId, listeners: Vec<Listener>) -> Self {
        Self { id, listeners: listeners.into() }
    }

    /// Returns `true` if a listener is installed.
    pub(crate) fn has_listener(&self) -> bool {
        !self.listeners.is_empty()
    }

    /// Logs the event and passes it to the listeners.
    pub(crate) fn emit(&self, event: &Event) {
        self.log(event);
        // A panic has been logged, and there is no request to fail.
        for listener in self.listeners.iter() {
            drop(contain_panic("observer", || listener(event)));
        }
    }

    /// Reports a failure that does not stop the replica.
    pub(crate) fn warn(&self, text: String) {
        self.emit(&Event::Warning(text));
    }

    fn log(&self, event: &Event) {
        let id = self.id;
        match level(event) {
            Some(Level::ERROR) => tracing::error!(%id, "{event}"),
            Some(Level::WARN) => tracing::warn!(%id, "{event}"),
            Some(Level::INFO) => tracing::info!(%id, "{event}"),
            Some(_) => tracing::debug!(%id, "{event}"),
            None => {}
        }
    }
}

/// Returns the level at which an event is logged, if it is.
fn level(event: &Event) -> Option<Level> {
    match event {
        // Too frequent to log.
        Event::Synced { .. }
        | Event::RoundTrip { .. }
        | Event::Sent { .. }
        | Event::Received { .. }
        | Event::Unreachable { .. } => None,
        Event::Stopped(StopReason::Requested) => None,
        Event::Stopped(StopReason::Failed(_)) => Some(Level::ERROR),
        Event::Repair(_) | Event::Warning(_) => Some(Level::WARN),
        // A small state is saved every few seconds.
        Event::SnapshotTaken { .. } => Some(Level::DEBUG),
        // A partitioned replica campaigns repeatedly.
        Event::ElectionStarted { cause: Campaign::Silence(None, _) } => Some(Level::DEBUG),
        Event::Other(Diagnostic(Detail::Raft(event))) => raft_level(event),
        Event::Other(Diagnostic(Detail::DiskFree | Detail::Reconnected(_))) => Some(Level::INFO),
        Event::Other(_) => Some(Level::WARN),
        _ => Some(Level::INFO),
    }
}

fn raft_level(event: &RaftEvent) -> Option<Level> {
    match event {
        // Followed by a `Stopped` event, which has more detail.
        RaftEvent::Removed | RaftEvent::ClusterLostEntries(_) | RaftEvent::Replaced => None,
        RaftEvent::LostEntries(..) => Some(Level::ERROR),
        RaftEvent::SteppedDown(StepDown::Transferred(..) | StepDown::NotAVoter) => {
            Some(Level::INFO)
        }
        RaftEvent::SteppedDown(_) | RaftEvent::Ignored(..) => Some(Level::WARN),
        RaftEvent::VoteRejected(..) | RaftEvent::FollowerMatched(_) => Some(Level::DEBUG),
        _ => Some(Level::INFO),
    }
}
