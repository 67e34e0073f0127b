//! The client side of sessions, which give each command a unique key so that retries can be
//! detected (Raft §8, thesis §6.3). `table.rs` contains the replicated side.

mod encoded_map;
pub(crate) mod table;

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Gives commands unique keys, so that they are applied exactly once despite retries (Raft §8).
///
/// Most applications need no session, because `Replica::propose` already handles leader failover.
/// Use one to retry after an [unknown](crate::error::ProposeError::Unknown) outcome, possibly on
/// another replica. The cluster stores the response to the first attempt, and returns it for each
/// retry. A raw state machine needs a
/// [`RESPONSE_ENCODING`](crate::raw::RawStateMachine::RESPONSE_ENCODING) for that.
///
/// The cluster keeps up to 4,096 sessions, with 1,024 responses each and 65,536 in total. Beyond
/// that, it evicts the least recently used session, whose commands then fail with
/// [`SessionExpired`](crate::error::ProposeError::SessionExpired). Beyond 1 MiB of responses, it
/// discards the oldest ones, but still detects their retries. Beyond 128 sessions, it also evicts
/// those that were unused for 30 minutes or more, not counting outages.
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use littleraft::error::{ProposeError, Unavailable};
/// # use littleraft::request::ProposeOptions;
/// # let replica = leader()?;
/// let mut session = replica.register_session().wait()?;
/// let request_id = session.next_request_id();
/// let total = loop {
///     match replica.propose_with(1, ProposeOptions::new().request_id(request_id)).wait() {
///         Ok(committed) => break committed.response,
///         // The retry has the same key, so the command cannot be applied twice.
///         Err(ProposeError::Unknown(_)) => {}
///         Err(ProposeError::Unavailable(cause)) if cause != Unavailable::Stopped => {
///             std::thread::sleep(std::time::Duration::from_millis(100));
///         }
///         Err(error) => return Err(error.into()),
///     }
/// };
/// session.acknowledge(request_id);
/// assert_eq!(total, 1);
/// # Ok(())
/// # }
/// ```
///
/// A session can be neither cloned nor deserialized, because two copies would issue the same keys,
/// and the cluster would drop new commands as retries. Share it in a `Mutex`, and register a new
/// one after a restart. A stored [`RequestId`] of the old session can still be retried.
///
/// ```compile_fail,E0277
/// let _ = <littleraft::request::Session as Clone>::clone;
/// ```
///
/// ```compile_fail,E0277
/// let _ = rmp_serde::from_slice::<littleraft::request::Session>(&[]);
/// ```
#[derive(Debug, PartialEq, Eq)]
pub struct Session {
    id: u64,
    next: u64,
    open: BTreeSet<u64>,
}

impl Session {
    pub(crate) fn registered(id: u64) -> Self {
        Self { id, next: 1, open: BTreeSet::new() }
    }

    /// Returns the id of the session. It is derived from the cluster's random id, so the session is
    /// not valid in any other cluster, even in one with the same settings.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the key for a new command. Use the same key for every attempt of that command, and
    /// never for a different command.
    pub fn next_request_id(&mut self) -> RequestId {
        let number = self.next;
        self.next += 1;
        self.open.insert(number);
        RequestId {
            session: self.id,
            number,
            settled: *self.open.first().expect("set should contain the new number"),
        }
    }

    /// Marks a command as finished, so that the cluster can discard its response. Don't retry the
    /// command afterwards. A key from another session is ignored.
    pub fn acknowledge(&mut self, request_id: RequestId) {
        if request_id.session == self.id {
            self.open.remove(&request_id.number);
        }
    }
}

/// The key of one command in a [`Session`]. Store it with the command if you need to retry after
/// your own process restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize)]
pub struct RequestId {
    /// The session's id.
    #[n(0)]
    pub(crate) session: u64,
    /// The command's sequence number in the session.
    #[n(1)]
    pub(crate) number: u64,
    /// The client has received the outcomes of all commands with lower numbers.
    #[n(2)]
    pub(crate) settled: u64,
}
