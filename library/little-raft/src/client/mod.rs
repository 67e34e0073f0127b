//! A client for programs outside of the group. `serving.rs` is the replica's side of it.

mod connections;
#[cfg(feature = "wal")]
mod healing;
mod members;
mod own_session;
pub(crate) mod request;

use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use little_raft_core::{Codec, Membership};
use little_raft_net::Tls;

use self::connections::Connections;
use self::own_session::OwnSession;
#[cfg(feature = "wal")]
pub(crate) use self::request::About;
use self::request::{Failure, Request};
use crate::members::MemberChange;
use little_raft_engine::error::ClientError;
use little_raft_engine::proposal::Committed;
use little_raft_engine::session::{Once, Session};

/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// Speaks with a group from outside: for tools, and for programs that are no replicas.
///
/// It connects to any replica that answers, which finds the leader. If that replica is lost, it goes on with another one. For the
/// built-in cluster only. Threads may share it. Its functions block: in an async program, call them on a thread for that.
///
/// ```no_run
/// use std::time::Duration;
///
/// use little_raft::Client;
/// use little_raft::cluster::{Codec, MemberChange};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::new(["10.0.0.1:7001", "10.0.0.2:7001"]);
/// let counted = client.propose("+1", Duration::from_secs(30))?;
/// println!("{}", u64::from_bytes(counted.response)?);
/// client.change_members(MemberChange::new().remove(3))?;
/// # Ok(())
/// # }
/// ```
///
/// Whoever reaches a replica's port for its peers can do all this. [`Client::tls`] is for groups that ask for certificates.
#[derive(Debug)]
pub struct Client {
    connections: Connections,
    session: OwnSession,
}

impl Client {
    /// Uses these replicas, each a `host:port` at which the others reach it. One is enough, but it must be up at first: it knows
    /// the others.
    pub fn new<A: Into<String>>(replicas: impl IntoIterator<Item = A>) -> Self {
        let replicas = replicas.into_iter().map(A::into).collect();
        Self {
            connections: Connections::new(replicas),
            session: OwnSession::default(),
        }
    }

    /// Speaks TLS, as the replicas do among each other, with a certificate that they accept.
    #[must_use]
    pub fn tls(mut self, certificates: Tls) -> Self {
        self.connections.tls = Some(certificates);
        self
    }

    /// Proposes a command until its outcome is known, for this time at most. It is applied once, however often it has to be tried.
    /// The response is as [`response_codec`](crate::RawStateMachine::response_codec) writes it.
    ///
    /// # Errors
    /// After [`Unknown`](ClientError::Unknown), the command may have been applied, or may yet be. After any other error, it was not
    /// and never will be.
    pub fn propose(
        &self,
        command: impl Into<Bytes>,
        within: Duration,
    ) -> Result<Committed<Bytes>, ClientError> {
        let (end, command) = (after(within), command.into());
        loop {
            let once = self.name_command(end)?;
            let command = command.clone();
            match self.repeat(&Request::Propose { once, command }, end) {
                // No attempt was applied.
                Err(Failure::SessionExpired) => self.session.forget(once),
                outcome => {
                    self.session.settle(once);
                    let (index, response) = read(outcome?)?;
                    return Ok(Committed { response, index });
                }
            }
        }
    }

    /// Asks the leader's state machine a question, which [`StateMachine::answer`](crate::RawStateMachine::answer) answers. It has
    /// applied all that was answered before this call.
    ///
    /// # Errors
    /// If nobody answers in time, or the question has more than 16 KiB.
    pub fn ask(&self, question: impl Into<Bytes>, within: Duration) -> Result<Bytes, ClientError> {
        let question = Request::Ask(question.into());
        Ok(self.repeat(&question, after(within))?)
    }

    /// The group's members.
    ///
    /// # Errors
    /// If nobody answers in time.
    pub fn members(&self, within: Duration) -> Result<Membership, ClientError> {
        read(self.repeat(&Request::Members, after(within))?)
    }

    /// Changes who belongs to the group, until it is known to be done: see [`MemberChange`].
    ///
    /// # Errors
    /// If the group refuses it, or it takes longer than [`MemberChange::within`]. The error says whether something was changed.
    pub fn change_members(&self, change: MemberChange) -> Result<Membership, ClientError> {
        members::change(self, &change)
    }

    /// Names a command in the client's own session. Registers one if it has none.
    fn name_command(&self, end: Instant) -> Result<Once, ClientError> {
        loop {
            if let Some(once) = self.session.name() {
                return Ok(once);
            }
            if self.session.begin() {
                let registered = self.repeat(&Request::Register, end);
                let registered = registered.map_err(ClientError::from).and_then(read);
                self.session.end(registered.clone().ok().map(Session::new));
                registered.map_err(|error| match error {
                    // No command was proposed yet.
                    ClientError::Unknown(text) => ClientError::Unavailable(text),
                    error => error,
                })?;
            } else if Instant::now() >= end {
                let text = "another thread waits for a session, too";
                return Err(ClientError::Unavailable(text.into()));
            } else {
                thread::sleep(PAUSE);
            }
        }
    }

    /// Repeats a request until its outcome is known. It must not matter how often that is done.
    fn repeat(&self, request: &Request, end: Instant) -> Result<Bytes, Failure> {
        let mut may_be_done = false;
        loop {
            let failure = match self.connections.call(request, end) {
                Ok(reply) => return Ok(reply),
                Err(failure) => failure,
            };
            may_be_done |= matches!(failure, Failure::Unknown(_));
            let is_final = !matches!(failure, Failure::NotNow(_) | Failure::Unknown(_));
            if is_final || Instant::now() >= end {
                return Err(match may_be_done {
                    true => Failure::Unknown(failure.to_string()),
                    false => failure,
                });
            }
            thread::sleep(PAUSE);
        }
    }
}

/// Returns the end of a time, which may be endless.
fn after(time: Duration) -> Instant {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    Instant::now() + time.min(YEAR)
}

fn read<T: Codec>(reply: Bytes) -> Result<T, ClientError> {
    T::from_bytes(reply).map_err(|error| ClientError::Unknown(error.to_string()))
}

impl From<Failure> for ClientError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(text) => Self::Refused(text),
            Failure::NotNow(text) => Self::Unavailable(text),
            Failure::Unknown(text) => Self::Unknown(text),
            done @ Failure::NoReply(_) => Self::Unknown(done.to_string()),
            expired @ Failure::SessionExpired => Self::Refused(expired.to_string()),
        }
    }
}
