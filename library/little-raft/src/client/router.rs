//! Selects the replica to which each attempt of a request is sent.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use little_raft_core::{Codec, InstanceId};

use super::request::{Failure, Request};
use crate::transport::Requester;

/// The timeout of a single attempt. When it expires, the client tries another replica, because the
/// current one may be partitioned.
const ATTEMPT: Duration = Duration::from_secs(5);
/// The additional time that the response may take in transit.
pub(crate) const TRANSIT: Duration = Duration::from_millis(500);
/// The timeout of the probe that precedes the first request to a replica. If no replica responds
/// in time, the next search waits for as long as an attempt.
const PROBE: Duration = Duration::from_secs(1);

/// A router that sends all requests to the same replica until a request fails, and then switches to
/// the next reachable replica.
pub(crate) struct Router {
    requester: Requester,
    /// The addresses that the user supplied, which are never removed.
    seeds: Vec<String>,
    state: Mutex<State>,
    /// Whether requests go only to the first cluster instance that responds.
    pub(super) pins_instance: bool,
    instance: OnceLock<InstanceId>,
}

struct State {
    /// All known addresses, in the order in which they are probed.
    known: VecDeque<String>,
    current: Option<String>,
    /// Whether the last search used the short timeout, and failed slowly.
    is_slow: bool,
}

impl Router {
    pub(super) fn new(requester: Requester, seeds: Vec<String>) -> Self {
        let state = Mutex::new(State {
            known: seeds.clone().into(),
            current: None,
            is_slow: false,
        });
        Self {
            requester,
            seeds,
            state,
            pins_instance: false,
            instance: OnceLock::new(),
        }
    }

    /// Makes one attempt at a request.
    pub(crate) fn call(&self, request: &Request, end: Instant) -> Result<Bytes, Failure> {
        let left = end.saturating_duration_since(Instant::now());
        let time = left.clamp(Duration::from_millis(1), ATTEMPT);
        let current = self.lock().current.clone();
        let address = current.map_or_else(|| self.find_replica(time), Ok)?;
        let request = request.encode_with(time, self.instance.get().copied());
        let (bytes, limit) = (request.len(), self.requester.cluster.max_message_bytes());
        if bytes > limit {
            let text = format!("request is too large ({bytes} bytes, limit: {limit})");
            return Err(Failure::Rejected(text));
        }
        let response = exchange(&self.requester, &address, request, time + TRANSIT);
        let at = |text| format!("{address}: {text}");
        let failure = match response.unwrap_or_else(|error| Err(failure_of(&error))) {
            Err(Failure::Transient(text)) => Failure::Transient(at(text)),
            Err(Failure::Unknown(text)) => Failure::Unknown(at(text)),
            reply => return reply,
        };
        self.leave(&address);
        Err(failure)
    }

    /// Sends a request to the current replica, if there is one, without waiting for the response.
    pub(super) fn notify(&self, request: &Request) {
        let request = request.encode_with(ATTEMPT, self.instance.get().copied());
        if let Some(address) = self.lock().current.clone() {
            self.requester
                .cluster
                .request(&address, request, ATTEMPT, Box::new(drop));
        }
    }

    /// Makes one attempt at a request for one specific replica.
    pub(super) fn call_at(
        &self,
        address: &str,
        request: &Request,
        timeout: Duration,
    ) -> Result<Bytes, Failure> {
        let response = exchange(
            &self.requester,
            address,
            request.encode_with(timeout, self.instance.get().copied()),
            timeout,
        );
        response.unwrap_or_else(|error| Err(failure_of(&error)))
    }

    /// Returns the first address that responds to a probe. Probing first avoids sending the actual
    /// request to a failed replica, which would leave the outcome of that request unknown.
    fn find_replica(&self, time: Duration) -> Result<String, Failure> {
        let (mut errors, mut foreign) = (Vec::new(), 0);
        let known = self.lock().known.clone();
        let started_at = Instant::now();
        let is_slow = std::mem::take(&mut self.lock().is_slow);
        let timeout = if is_slow {
            time + TRANSIT
        } else {
            PROBE.min(time + TRANSIT)
        };
        for address in known {
            let probe = Request::Addresses.encode_with(time, None);
            let error = match exchange(&self.requester, &address, probe, timeout) {
                Ok(Ok(reply)) => {
                    let (instance, members) = Codec::from_bytes(reply).unwrap_or_default();
                    let Err(reason) = self.check_instance(instance) else {
                        self.select(&address, members);
                        return Ok(address);
                    };
                    foreign += usize::from(instance.is_some());
                    reason.into()
                }
                Ok(Err(failure)) => failure.to_string(),
                Err(error) if error.kind() == ErrorKind::Unsupported => {
                    return Err(failure_of(&error));
                }
                Err(error) => error.to_string(),
            };
            errors.push(format!("{address}: {error}"));
            self.leave(&address);
        }
        self.lock().is_slow = !is_slow && started_at.elapsed() >= PROBE;
        let text = errors.join(", ");
        if foreign > 0 && foreign == errors.len() {
            return Err(Failure::Rejected(format!(
                "{text}; if the cluster was rebuilt, restored or recovered, create a new client"
            )));
        }
        Err(Failure::Transient(text))
    }

    /// Pins the first committed instance id, and rejects all others.
    fn check_instance(&self, instance: Option<InstanceId>) -> Result<(), &'static str> {
        match instance {
            _ if !self.pins_instance => Ok(()),
            None => Err("the replica has not had a leader yet"),
            Some(instance) if *self.instance.get_or_init(|| instance) == instance => Ok(()),
            Some(_) => Err("the replica belongs to another cluster"),
        }
    }

    /// Moves `address` to the end of the probe order.
    fn leave(&self, address: &str) {
        let State { known, current, .. } = &mut *self.lock();
        current.take_if(|current| current == address);
        let position = known.iter().position(|candidate| candidate == address);
        if let Some(address) = position.and_then(|position| known.remove(position)) {
            known.push_back(address);
        }
    }

    /// Uses the replica at `address` from now on, and adopts its list of the members' addresses.
    pub(crate) fn select(&self, address: &str, members: Vec<String>) {
        let State { known, current, .. } = &mut *self.lock();
        *current = Some(address.to_owned());
        known.retain(|candidate| members.contains(candidate) || self.seeds.contains(candidate));
        for address in members {
            if !known.contains(&address) {
                known.push_back(address);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Router {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.lock().known).finish()
    }
}

/// Sends an encoded request, and decodes the response. The outer error means that no running
/// replica responded. Its error kinds are the same as for [`Requester::call`].
pub(crate) fn exchange(
    requester: &Requester,
    address: &str,
    request: Bytes,
    timeout: Duration,
) -> io::Result<Result<Bytes, Failure>> {
    decode_response(requester.call(address, request, timeout)?)
}

pub(crate) fn decode_response(response: Bytes) -> io::Result<Result<Bytes, Failure>> {
    if response.is_empty() {
        let text = "the replica is not running";
        return Err(io::Error::new(ErrorKind::ConnectionRefused, text));
    }
    Codec::from_bytes(response).map_err(io::Error::other)
}

fn failure_of(error: &io::Error) -> Failure {
    let text = error.to_string();
    match error.kind() {
        ErrorKind::Unsupported => Failure::Rejected(text),
        ErrorKind::ConnectionRefused => Failure::Transient(text),
        _ => Failure::Unknown(text),
    }
}
