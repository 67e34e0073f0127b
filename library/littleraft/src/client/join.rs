//! The requests with which a new replica joins a cluster.

use std::io::{self, ErrorKind};
use std::thread;
use std::time::{Duration, Instant};

use littleraft_core::Codec;
use littleraft_engine::JOIN_TIMEOUT;
use littleraft_engine::error::StartError;
use littleraft_node::PeerReply;

use crate::client::request::{Failure, JoinRequest, Request, after, decode_response};
use crate::transport::Requester;

/// The timeout of the request for a replica's cluster id.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a join request. It is longer than the timeout of the membership change that the
/// request triggers.
const ADD_TIMEOUT: Duration = JOIN_TIMEOUT.saturating_add(Duration::from_secs(5));
/// The backoff after all addresses have failed.
const BACKOFF: Duration = Duration::from_millis(100);

/// Returns the id of the cluster at `addresses`. If `joiner` is given, it is first added to the
/// cluster.
///
/// Each address is tried at least once, and no new round of attempts starts after `timeout`.
/// Retries are safe, because joining is idempotent.
pub(crate) fn join(
    requester: &Requester,
    addresses: &[String],
    joiner: Option<&JoinRequest>,
    timeout: Duration,
) -> Result<u64, StartError> {
    let deadline = after(timeout);
    // Remember any rejection across rounds, because a rejection is more informative to the caller
    // than a later connection error.
    let mut rejection = None;
    loop {
        let mut errors = Vec::new();
        for address in addresses {
            match attempt(requester, address, joiner, addresses.len() > 1) {
                Ok(Ok(cluster_id)) => return Ok(cluster_id),
                Ok(Err(failure)) => {
                    let (at, reason) = (address.clone(), failure.to_string());
                    let error = StartError::NotAccepted { at, reason };
                    if !failure.is_transient() {
                        return Err(error);
                    }
                    rejection = Some(error);
                }
                Err(error) if error.kind() == ErrorKind::Unsupported => {
                    return Err(StartError::Cluster(error.into()));
                }
                Err(error) => errors.push(format!("{address}: {error}")),
            }
        }
        if addresses.is_empty() || Instant::now() >= deadline {
            return Err(rejection.unwrap_or_else(|| StartError::NoClusterToJoin(errors.join(", "))));
        }
        thread::sleep(BACKOFF);
    }
}

fn attempt(
    requester: &Requester,
    address: &str,
    joiner: Option<&JoinRequest>,
    has_alternatives: bool,
) -> io::Result<Result<u64, Failure>> {
    let identify = || call::<PeerReply>(requester, address, &Request::PeerInfo, IDENTIFY_TIMEOUT);
    let Some(joiner) = joiner else {
        return Ok(identify()?.map(|peer_info| peer_info.cluster));
    };
    // Probe with a short timeout first, so that an unresponsive host does not delay the attempts at
    // the other addresses.
    if has_alternatives {
        if let Err(failure) = identify()? {
            return Ok(Err(failure));
        }
    }
    call(
        requester,
        address,
        &Request::Join(joiner.clone()),
        ADD_TIMEOUT,
    )
}

fn call<T: Codec>(
    requester: &Requester,
    address: &str,
    request: &Request,
    timeout: Duration,
) -> io::Result<Result<T, Failure>> {
    let response = requester.call(address, request.encode_with(timeout), timeout)?;
    Ok(match decode_response(response)? {
        Ok(response) => Ok(T::from_bytes(response).map_err(io::Error::other)?),
        Err(failure) => Err(failure),
    })
}
