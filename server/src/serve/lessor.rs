//! Lease expiry on the leader.
//!
//! Keep-alives update only the leader's memory (see `store/lease_deadlines.rs`). To expire a lease,
//! the leader proposes a command that takes effect only in the current term. The command must not
//! take effect in a later term, because the next leader resets every lease to its full TTL.

use std::time::Duration;

use littleraft::error::ProposeError;
use tonic::Status;

use crate::command::command::Kind;
use crate::command::{CheckpointLeases, ExpireLease, Lease};
use crate::node::{Node, propose_error_status};
use crate::store::Reader;

/// The retry interval while expiry commands are rejected, for example because the disk is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The delay between a lease's deadline and the proposal to expire the lease. If this process was
/// paused, the delay gives it time to handle queued keep-alives first.
const GRACE_PERIOD: Duration = Duration::from_millis(500);
/// The maximum number of leases expired per batch, so that other commands are not starved.
const EXPIRED_MAX: usize = 100;
/// The maximum number of leases per checkpoint command.
const CHECKPOINTED_MAX: usize = 1000;
/// The number of searches for due checkpoints per checkpoint interval.
const SCANS_PER_INTERVAL: u32 = 60;

/// Expires leases whenever this replica is the leader, and checkpoints them at an interval.
pub async fn run(node: &Node, reader: &Reader, checkpoints: Option<Duration>) {
    loop {
        let term = node.wait_for_leadership().await;
        let result = tokio::select! {
            result = lead(node, reader, term, checkpoints) => result,
            () = node.leadership_lost(term) => Ok(()),
        };
        if let Err(status) = result {
            tracing::debug!(term, reason = status.message(), "lease expiry is paused");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Tracks which leases the leader must expire during its term.
pub struct Lessor {
    reader: Reader,
    term: u64,
}

impl Lessor {
    /// Resets all leases to their full TTL, starting at the cluster time `time`. The store must
    /// have applied all entries of earlier terms.
    pub fn lead(reader: Reader, term: u64, time: u64) -> Self {
        reader.lead_leases(term, time);
        Self { reader, term }
    }

    /// Takes a batch of leases whose deadline had passed at `time`. For each lease, the caller must
    /// propose a [command](Self::expiry_command) and report the command's
    /// [outcome](Self::handle_outcome).
    pub fn due(&self, time: u64) -> Vec<Lease> {
        self.reader.take_expired_leases(time, EXPIRED_MAX)
    }

    /// Returns the command that expires a lease, and the only term in which it may take effect.
    pub fn expiry_command(&self, lease: Lease) -> (Kind, u64) {
        let Lease { id, granted, .. } = lease;
        (Kind::ExpireLease(ExpireLease { id, granted }), self.term)
    }

    /// Records the outcome of an expiry command.
    ///
    /// # Errors
    ///
    /// Returns the error if the command was definitely not applied. The lease then becomes due
    /// again.
    pub fn handle_outcome(
        &self,
        id: i64,
        outcome: Result<(), ProposeError>,
    ) -> Result<(), ProposeError> {
        match outcome {
            // The command is still in the log, so no retry is needed: either the command takes
            // effect or this term ends.
            Err(ProposeError::Unknown(_)) => Ok(()),
            Err(error) => {
                self.reader.reschedule_lease(id);
                Err(error)
            }
            Ok(()) => Ok(()),
        }
    }
}

async fn lead(
    node: &Node,
    reader: &Reader,
    term: u64,
    checkpoints: Option<Duration>,
) -> Result<(), Status> {
    // After the barrier, the store contains the leases from all earlier terms.
    node.barrier().await?;
    let lessor = Lessor::lead(reader.clone(), term, node.time());
    // Neither task may be canceled while the term lasts, because it would lose a proposal's
    // outcome.
    let expiry = async {
        while let Err(status) = expire_leases(node, reader, &lessor).await {
            tracing::debug!(term, reason = status.message(), "lease expiry is paused");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    tokio::join!(expiry, checkpoint_leases(node, &lessor, checkpoints));
    Ok(())
}

/// Checkpoints each lease that has not been renewed or checkpointed for `interval`.
async fn checkpoint_leases(node: &Node, lessor: &Lessor, interval: Option<Duration>) {
    let Some(interval) = interval else {
        return;
    };
    let Lessor { reader, term } = lessor;
    loop {
        let seconds = interval.as_secs().cast_signed();
        let due = reader.take_checkpoints(node.time(), seconds, CHECKPOINTED_MAX);
        if !due.is_empty() {
            let leases = due.clone();
            let command = Kind::CheckpointLeases(CheckpointLeases { leases });
            match node.propose_in_term(*term, command).await {
                Ok(()) => continue,
                // Either the command takes effect or this term ends.
                Err(ProposeError::Unknown(_)) => {}
                Err(_) => reader.cancel_checkpoints(&due),
            }
        }
        tokio::time::sleep(interval / SCANS_PER_INTERVAL).await;
    }
}

async fn expire_leases(node: &Node, reader: &Reader, lessor: &Lessor) -> Result<(), Status> {
    let mut first_deadline = reader.first_lease_deadline();
    loop {
        first_deadline.mark_unchanged();
        let now = node.time();
        match reader.next_lease_deadline().map(|deadline| deadline.saturating_sub(now)) {
            Some(0) => {
                wait_for_keep_alives(node).await?;
                expire(node, lessor, now).await?;
            }
            Some(remaining) => {
                let remaining = Duration::from_nanos(remaining);
                // Wake up early if another lease now has the earliest deadline.
                drop(tokio::time::timeout(remaining, first_deadline.changed()).await);
            }
            None if first_deadline.changed().await.is_err() => return Ok(()),
            None => {}
        }
    }
}

/// Waits for keep-alives that the network has delayed. A keep-alive succeeds only once a quorum has
/// confirmed the leader, which on a slow network can take longer than a TTL.
async fn wait_for_keep_alives(node: &Node) -> Result<(), Status> {
    node.barrier().await?;
    let status = node.status();
    let delay = status.election_timeout.saturating_sub(status.timing.election);
    tokio::time::sleep(GRACE_PERIOD + delay).await;
    Ok(())
}

/// Expires all leases whose deadline had passed at `time`.
async fn expire(node: &Node, lessor: &Lessor, time: u64) -> Result<(), Status> {
    loop {
        let due = lessor.due(time);
        if due.is_empty() {
            return Ok(());
        }
        let propose = |lease| {
            let (command, term) = lessor.expiry_command(lease);
            node.propose_in_term(term, command)
        };
        let proposed: Vec<_> = due.into_iter().map(|lease| (lease.id, propose(lease))).collect();
        let mut rejected = None;
        for (id, proposed) in proposed {
            if let Err(error) = lessor.handle_outcome(id, proposed.await) {
                rejected = Some(error);
            }
        }
        if let Some(error) = rejected {
            return Err(propose_error_status(error));
        }
    }
}
