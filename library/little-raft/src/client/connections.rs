//! The connections of a client: to any replica that answers.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use little_raft_core::Codec;
use little_raft_net::{Caller, Options, Tls};

use super::request::{Failure, Request};

/// The time of one attempt. A replica that is cut off from the others is left after that.
const ATTEMPT: Duration = Duration::from_secs(5);
/// How much longer than its attempt a reply may take on its way.
const WAY: Duration = Duration::from_millis(500);
/// The time for a replica to accept a connection.
const DIAL: Duration = Duration::from_secs(1);

/// A client's connections, and where it gets more.
pub(super) struct Connections {
    /// Where the user says that replicas are.
    given: Vec<String>,
    /// Where replicas are, the most promising one first.
    known: Mutex<VecDeque<String>>,
    /// A connection carries one request at a time. These wait for theirs.
    idle: Mutex<Vec<Connection>>,
    pub(super) tls: Option<Tls>,
}

struct Connection {
    address: String,
    caller: Caller,
}

impl Connections {
    pub(super) fn new(given: Vec<String>) -> Self {
        Self {
            known: Mutex::new(given.clone().into()),
            given,
            idle: Mutex::default(),
            tls: None,
        }
    }

    /// Makes one attempt at a request, which ends about then.
    pub(super) fn call(&self, request: &Request, end: Instant) -> Result<Bytes, Failure> {
        let left = end.saturating_duration_since(Instant::now());
        let time = left.clamp(Duration::from_millis(1), ATTEMPT);
        let request = (time, request.clone()).to_bytes();
        let bytes_max = Options::default().max_frame_bytes;
        if request.len() > bytes_max {
            let text = format!(
                "{} bytes are more than the {bytes_max} of a message",
                request.len()
            );
            return Err(Failure::Refused(text));
        }
        let idle = lock(&self.idle).pop();
        let mut connection = idle.map_or_else(|| self.connect(time), Ok)?;
        let replied = connection.caller.call(&request, time + WAY);
        let reply = replied.map_err(|error| Failure::Unknown(error.to_string()));
        let reply = reply.and_then(|reply| {
            let read = Result::from_bytes(reply);
            read.unwrap_or_else(|error| Err(Failure::Unknown(error.to_string())))
        });
        let at = |text| format!("{}: {text}", connection.address);
        let failure = match reply {
            Err(Failure::NotNow(text)) => Failure::NotNow(at(text)),
            Err(Failure::Unknown(text)) => Failure::Unknown(at(text)),
            reply => {
                lock(&self.idle).push(connection);
                return reply;
            }
        };
        self.leave(&connection.address);
        Err(failure)
    }

    /// Connects to the first replica that answers.
    fn connect(&self, time: Duration) -> Result<Connection, Failure> {
        let mut said = Vec::new();
        let known = lock(&self.known).clone();
        for address in known {
            match Caller::dial(&address, time.min(DIAL), self.tls.as_ref()) {
                Ok(mut caller) => {
                    let asked = (time, Request::Addresses).to_bytes();
                    let members = caller.call(&asked, time + WAY).ok();
                    let members = members.map(Result::<Bytes, Failure>::from_bytes);
                    if let Some(Ok(Ok(members))) = members {
                        self.learn(Vec::from_bytes(members).unwrap_or_default());
                    }
                    return Ok(Connection { address, caller });
                }
                Err(error) => {
                    said.push(format!("{address}: {error}"));
                    self.leave(&address);
                }
            }
        }
        Err(Failure::NotNow(said.join(", ")))
    }

    /// Takes others first from now on.
    fn leave(&self, address: &str) {
        lock(&self.idle).retain(|connection| connection.address != address);
        let mut known = lock(&self.known);
        let at = known.iter().position(|it| it == address);
        if let Some(address) = at.and_then(|at| known.remove(at)) {
            known.push_back(address);
        }
    }

    /// These are the addresses of the group's members now.
    fn learn(&self, members: Vec<String>) {
        let mut known = lock(&self.known);
        known.retain(|it| members.contains(it) || self.given.contains(it));
        for address in members {
            if !known.contains(&address) {
                known.push_back(address);
            }
        }
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(lock(&self.known).iter()).finish()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
