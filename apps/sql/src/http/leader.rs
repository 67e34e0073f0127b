//! Forwards requests to the leader. Transactions run on the leader, because transactions on other
//! replicas would conflict with the leader's transactions.
//!
//! If the leader fails, the forwarding replica determines the outcome of a request from the Raft
//! log (see [`receipts`](crate::state::receipts)). If the request was committed, the replica takes
//! the response from the log. Otherwise, it sends the request to the next leader, unless the
//! request contains SQL and the former leader does not respond. That SQL may have crashed or
//! stalled the leader, and repeating it would then cost the quorum. A leader that has announced its
//! shutdown (see [`shutdown`](super::shutdown)) need not respond.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use apps_common::until_isolated;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use littleraft::membership::ReplicaId;
use tokio::time::{Instant, sleep, timeout};

use crate::codes;
use crate::failure::Failure;
use crate::http::api::{Api, READS};
use crate::http::hrana::json;
use crate::http::names::{ENCODED_NAME, NAME, Name};
use crate::http::peers::PeerError;
use crate::http::response::NotExecuted;
use crate::state::receipts::{ReceiptGuard, ReceiptStatus};
use crate::statements::request::Origin;

/// Marks a forwarded request. The value is `TERM NUMBER`.
const FORWARDED: HeaderName = HeaderName::from_static("x-little-raft-passed");
/// The timeout for finding a leader.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff between attempts.
const BACKOFF: Duration = Duration::from_millis(20);
/// The time in which a former leader must respond for its statements to be repeated.
pub(super) const SURVIVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A buffered request that can be retried.
struct Pending {
    api: Arc<Api>,
    parts: Parts,
    body: Bytes,
    next: Next,
}

/// Middleware that runs a request locally on the leader, and forwards it otherwise. It attaches the
/// request's [`Origin`].
pub async fn forward(State(api): State<Arc<Api>>, request: Request, next: Next) -> Response {
    match is_stale_read(request.headers()) {
        Ok(true) if is_statement(request.uri()) => return next.run(request).await,
        Ok(_) => {}
        Err(failure) => return failure.into_response(),
    }
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await;
    let body = body.expect("`bodies::collect` should have buffered the body");
    let forwarded = parts.headers.get(FORWARDED).map(origin);
    let pending = Pending {
        api,
        parts,
        body,
        next,
    };
    match forwarded {
        None => pending.find_leader().await,
        Some(origin) => {
            let misdirected = (
                StatusCode::MISDIRECTED_REQUEST,
                "this replica is not the leader",
            );
            let response = pending.handle_locally(origin.unwrap_or_default()).await;
            response.unwrap_or_else(|| misdirected.into_response())
        }
    }
}

/// Returns whether a request contains SQL, as opposed to a management request.
fn is_statement(uri: &Uri) -> bool {
    !uri.path().starts_with("/v1/")
}

fn leader_failed() -> Response {
    let text = "nothing was committed: the leader failed, possibly because of this request";
    Failure::new(codes::LEADER_FAILED, text).into_response()
}

fn is_stale_read(headers: &HeaderMap) -> Result<bool, Failure> {
    match headers
        .get_all(READS)
        .iter()
        .find(|value| *value != "stale")
    {
        None => Ok(headers.contains_key(READS)),
        Some(value) => Err(Failure::invalid(format!(
            "unknown value {value:?} for {READS}; use \"stale\", or omit the header for \
             linearizable reads"
        ))),
    }
}

/// Middleware that forwards an upload to the leader, where it is queued like any other write. The
/// request is not retried, because its body is not buffered.
pub async fn forward_upload(
    State(api): State<Arc<Api>>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let leadership = *api.service.leadership.borrow();
    let is_forwarded = request.headers().contains_key(FORWARDED);
    let Some((term, leader)) = leadership.filter(|(_, id)| *id != api.id && !is_forwarded) else {
        return Ok(next.run(request).await);
    };
    let sent = tokio::select! {
        sent = api.peers.send(leader, prepare_forward(request, term, 0)) => sent,
        isolated = until_isolated(&api.service.replica) => {
            return Err(Failure::outcome_unknown(isolated));
        }
    };
    match sent {
        Ok(response) => Ok(response.map(Body::new)),
        Err(PeerError::Unreachable(reason)) => Err(Failure::no_leader(format!(
            "the leader is unreachable: {reason}"
        ))),
        Err(PeerError::Lost(reason)) => Err(Failure::outcome_unknown(reason)),
    }
}

/// Prepares a request for forwarding to the leader.
fn prepare_forward(mut request: Request, term: u64, request_id: u128) -> Request {
    let Name(name) = request
        .extensions_mut()
        .remove()
        .expect("request should have a database name");
    let header = |text: String| HeaderValue::try_from(text).expect("header value should be ASCII");
    let headers = request.headers_mut();
    headers.insert(FORWARDED, header(format!("{term} {request_id}")));
    headers.insert(NAME, header(name));
    headers.remove(ENCODED_NAME);
    request
}

fn origin(header: &HeaderValue) -> Option<Origin> {
    let (term, request_id) = header.to_str().ok()?.split_once(' ')?;
    let term = term.parse().ok();
    let request_id = request_id.parse().ok();
    Some(Origin { term, request_id })
}

impl Pending {
    async fn find_leader(self) -> Response {
        // The timeout starts at the first failure rather than at the first attempt, so that a
        // long-running request is still retried if the leader fails just before completing it.
        let mut first_failure = None;
        while first_failure.is_none_or(|at: Instant| at.elapsed() < TIMEOUT) {
            if let Some(response) = self.attempt().await {
                return response;
            }
            first_failure.get_or_insert_with(Instant::now);
            sleep(BACKOFF).await;
        }
        Failure::no_leader("no leader is reachable").into_response()
    }

    async fn attempt(&self) -> Option<Response> {
        let (term, leader) = (*self.api.service.leadership.borrow())?;
        if leader != self.api.id {
            return self.forward_to(leader, term).await;
        }
        let term = Some(term);
        let request_id = None;
        self.handle_locally(Origin { term, request_id }).await
    }

    /// Runs the request on this replica. Returns `None` without running it if this replica is not
    /// the leader in the request's term.
    async fn handle_locally(&self, origin: Origin) -> Option<Response> {
        let api = &self.api;
        let term = origin.term?;
        let _running = api.shutdown.delay().await;
        if *api.service.leadership.borrow() != Some((term, api.id)) {
            return None;
        }
        // A new leader may not have applied all committed entries yet, and an unapplied entry might
        // revoke a token.
        if api.caught_up_term.load(Ordering::SeqCst) < term {
            api.service.barrier().await.ok()?;
            api.caught_up_term.fetch_max(term, Ordering::SeqCst);
        }
        let mut request = self.request();
        request.extensions_mut().insert(origin);
        let response = self.next.clone().run(request).await;
        response
            .extensions()
            .get::<NotExecuted>()
            .is_none()
            .then_some(response)
    }

    /// Forwards the request to `leader`. Returns `None` if the request should be retried, which
    /// requires that it had no effect and can no longer take effect.
    async fn forward_to(&self, leader: ReplicaId, term: u64) -> Option<Response> {
        let receipt = self.api.service.local.receipts.register();
        let mut sending = pin!(self.send(leader, term, receipt.request_id));
        let sent = tokio::select! {
            biased;
            sent = &mut sending => sent,
            // A frozen or partitioned leader does not close its connections.
            () = self.wait_for_new_leader(term) => {
                let outcome = self.find_outcome(term, &receipt, "the leader has changed").await;
                match outcome.as_ref().map(Response::status) {
                    // The response may have been overtaken by the leadership transfer.
                    Some(StatusCode::BAD_GATEWAY) => {
                        let sent = timeout(SURVIVAL_TIMEOUT, sending).await;
                        return sent.ok().and_then(Result::ok).or(outcome);
                    }
                    None if self.is_suspect(term) => {}
                    _ => return outcome,
                }
                let sent = timeout(SURVIVAL_TIMEOUT, sending).await;
                let has_survived = matches!(sent, Ok(Ok(_) | Err(PeerError::Unreachable(_))));
                return (!has_survived).then(leader_failed);
            }
            isolated = until_isolated(&self.api.service.replica) => {
                return Some(Failure::outcome_unknown(isolated).into_response());
            }
        };
        match sent {
            Ok(response) if response.status() == StatusCode::BAD_GATEWAY => {
                let reason = "the leader could not determine the outcome";
                self.find_outcome(term, &receipt, reason).await
            }
            Ok(response) => Some(response),
            Err(PeerError::Unreachable(_)) => None,
            Err(PeerError::Lost(reason)) => {
                let outcome = self.find_outcome(term, &receipt, &reason).await;
                outcome.or_else(|| self.is_suspect(term).then(leader_failed))
            }
        }
    }

    /// Returns whether this request may be the reason why the leader of `term` does not respond.
    fn is_suspect(&self, term: u64) -> bool {
        is_statement(&self.parts.uri) && !self.api.shutdown.is_announced(term)
    }

    async fn find_outcome(
        &self,
        term: u64,
        receipt: &ReceiptGuard<'_>,
        reason: &str,
    ) -> Option<Response> {
        let settled = async {
            self.wait_for_new_leader(term).await;
            while self.api.service.barrier().await.is_err() {
                sleep(BACKOFF).await;
            }
        };
        let is_settled = timeout(TIMEOUT, settled).await.is_ok();
        match receipt.status() {
            ReceiptStatus::Committed(response) => Some(json(response)),
            ReceiptStatus::NotCommitted if is_settled => None,
            ReceiptStatus::NotCommitted | ReceiptStatus::Unknown => {
                Some(Failure::outcome_unknown(reason).into_response())
            }
        }
    }

    async fn wait_for_new_leader(&self, term: u64) {
        let mut leadership = self.api.service.leadership.clone();
        let is_later =
            leadership.wait_for(|current| current.is_some_and(|(later, _)| later > term));
        if is_later.await.is_err() {
            // This replica has stopped.
            std::future::pending().await
        }
    }

    async fn send(
        &self,
        leader: ReplicaId,
        term: u64,
        request_id: u128,
    ) -> Result<Response, PeerError> {
        let request = prepare_forward(self.request(), term, request_id);
        let (parts, body) = self.api.peers.send(leader, request).await?.into_parts();
        // The leader may fail in the middle of its response.
        let body = to_bytes(Body::new(body), usize::MAX).await;
        let body = body.map_err(|error| PeerError::Lost(error.to_string()))?;
        match parts.status {
            StatusCode::MISDIRECTED_REQUEST => Err(PeerError::Unreachable(
                "it is no longer the leader".to_owned(),
            )),
            _ => Ok(Response::from_parts(parts, body.into())),
        }
    }

    fn request(&self) -> Request {
        Request::from_parts(self.parts.clone(), self.body.clone().into())
    }
}
