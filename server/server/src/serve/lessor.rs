//! The leader ends the leases whose time is over.
//!
//! Clients keep leases alive in the leader's memory (`store/lease_ends.rs`). The end of a lease is a command, which counts only in
//! the same term: the next leader gives every lease its full time.

use std::time::Duration;

use little_raft::error::ProposeError;
use tonic::Status;

use crate::command::command::Kind;
use crate::command::{ExpireLease, Lease};
use crate::node::{Node, not_proposed};
use crate::store::Reader;

/// Time between two attempts while the commands are refused, for example because the disk is full.
const RETRY: Duration = Duration::from_millis(100);
/// Time from the end of a lease to the command. If this process was paused, clients that kept their leases alive meanwhile are
/// heard first.
const GRACE: Duration = Duration::from_millis(500);
/// The number of leases that are ended at once. The others wait, so that other commands get their turn.
const EXPIRED_MAX: usize = 100;

/// Ends leases whenever this replica leads.
pub async fn run(node: &Node, reader: &Reader) {
    loop {
        let term = node.leads().await;
        let ended = tokio::select! {
            ended = end_leases(node, reader, term) => ended,
            () = node.leads_no_longer(term) => Ok(()),
        };
        if let Err(status) = ended {
            tracing::debug!(
                term,
                reason = status.message(),
                "leases are not watched now"
            );
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Knows which leases a leader has to end in its term.
pub struct Lessor {
    reader: Reader,
    term: u64,
}

impl Lessor {
    /// Gives all leases their full time. `time` is the group's. The store must have applied all earlier terms.
    pub fn lead(reader: Reader, term: u64, time: u64) -> Self {
        reader.lead_leases(term, time);
        Self { reader, term }
    }

    /// Takes some of the leases whose time was over at `time`. Each gets a [command](Self::end), and its [outcome](Self::ended).
    pub fn due(&self, time: u64) -> Vec<Lease> {
        self.reader.take_ended_leases(time, EXPIRED_MAX)
    }

    /// Returns the command that ends a lease, and the term in which it counts: the next leader gives the lease its full time.
    pub fn end(&self, lease: Lease) -> (Kind, u64) {
        let Lease { id, granted, .. } = lease;
        (Kind::ExpireLease(ExpireLease { id, granted }), self.term)
    }

    /// Notes how such a command ended.
    ///
    /// # Errors
    /// Why it is certainly not applied. Then the lease is due again.
    pub fn ended(&self, id: i64, outcome: Result<(), ProposeError>) -> Result<(), ProposeError> {
        match outcome {
            // It is still in the log. It takes effect, or this term is over.
            Err(error) if error.is_unknown() => Ok(()),
            Err(error) => {
                self.reader.lease_goes_on(id);
                Err(error)
            }
            Ok(()) => Ok(()),
        }
    }
}

async fn end_leases(node: &Node, reader: &Reader, term: u64) -> Result<(), Status> {
    // After it, the store has the leases of all earlier terms.
    node.barrier().await?;
    let lessor = Lessor::lead(reader.clone(), term, node.time());
    let mut granted = reader.first_lease_end();
    loop {
        granted.mark_unchanged();
        let now = node.time();
        match reader.next_lease_end().map(|end| end.saturating_sub(now)) {
            Some(0) => {
                tokio::time::sleep(GRACE).await;
                expire(node, &lessor, now).await?;
            }
            Some(left) => {
                let left = Duration::from_nanos(left);
                // It ends early if another lease is the first now.
                drop(tokio::time::timeout(left, granted.changed()).await);
            }
            None if granted.changed().await.is_err() => return Ok(()),
            None => {}
        }
    }
}

/// Ends all leases whose time was over at `time`.
async fn expire(node: &Node, lessor: &Lessor, time: u64) -> Result<(), Status> {
    loop {
        let due = lessor.due(time);
        if due.is_empty() {
            return Ok(());
        }
        let end = |lease| {
            let (command, term) = lessor.end(lease);
            node.propose_in_term(term, command)
        };
        let proposed: Vec<_> = due
            .into_iter()
            .map(|lease| (lease.id, end(lease)))
            .collect();
        let mut refused = None;
        for (id, proposed) in proposed {
            refused = lessor.ended(id, proposed.await).err().or(refused);
        }
        if let Some(error) = refused {
            return Err(not_proposed(error));
        }
    }
}
