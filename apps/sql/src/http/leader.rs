//! Calls go to the leader, from whatever replica a client has asked: transactions live there, and others would only stand in its way.
//!
//! If the leader dies, the log tells what became of the call ([`receipts`](crate::state::receipts)). It is then answered from there, or goes
//! to the next leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use little_raft::cluster::ReplicaId;
use tokio::time::{Instant, sleep, timeout};

use crate::failure::Failure;
use crate::http::calls::json;
use crate::http::names::{ENCODED_NAME, NAME, Name};
use crate::http::peers::Unanswered;
use crate::http::{READS, Site};
use crate::state::receipts::{Awaited, Found};
use crate::statements::call::Origin;

/// A replica has sent this call on, for a term and under a number: `TERM NUMBER`.
const PASSED: HeaderName = HeaderName::from_static("x-little-raft-passed");
/// Time after which a call is given up for which no leader was found.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// Marks the answer to a call that has done nothing, because this replica doesn't lead any more.
#[derive(Clone)]
pub struct NothingDone;

/// A call that can be tried more than once.
struct Pending {
    site: Arc<Site>,
    parts: Parts,
    body: Bytes,
    next: Next,
}

/// Answers a call here if this replica leads, and has the leader answer it otherwise. The call gets its [`Origin`].
pub async fn pass(State(site): State<Arc<Site>>, request: Request, next: Next) -> Response {
    let is_statement = !request.uri().path().starts_with("/v1/");
    match is_stale_read(request.headers()) {
        Ok(true) if is_statement => return next.run(request).await,
        Ok(_) => {}
        Err(failure) => return failure.into_response(),
    }
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await;
    let body = body.expect("`bodies::collect` has read it into memory");
    let passed = parts.headers.get(PASSED).map(origin);
    let call = Pending {
        site,
        parts,
        body,
        next,
    };
    match passed {
        None => call.find_leader().await,
        Some(origin) => {
            let misdirected = (StatusCode::MISDIRECTED_REQUEST, "another replica leads");
            let answer = call.answer_here(origin.unwrap_or_default()).await;
            answer.unwrap_or_else(|| misdirected.into_response())
        }
    }
}

fn is_stale_read(headers: &HeaderMap) -> Result<bool, Failure> {
    match headers.get_all(READS).iter().find(|value| *value != "stale") {
        None => Ok(headers.contains_key(READS)),
        Some(value) => Err(Failure::invalid(format!(
            "unknown value {value:?} for {READS}; use \"stale\", or omit the header for \
             linearizable reads"
        ))),
    }
}

/// Has the leader take an upload or a restore, where it waits for its turn like any other write. Its body is not kept, so there is one attempt.
pub async fn pass_upload(
    State(site): State<Arc<Site>>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let leadership = *site.service.leadership.borrow();
    let is_passed = request.headers().contains_key(PASSED);
    let Some((term, leader)) = leadership.filter(|(_, id)| *id != site.id && !is_passed) else {
        return Ok(next.run(request).await);
    };
    match site.peers.send(leader, passed(request, term, 0)).await {
        Ok(answer) => Ok(answer.map(Body::new)),
        Err(Unanswered::Refused) => Err(Failure::no_leader("the leader can't be reached")),
        Err(Unanswered::Lost(reason)) => Err(Failure::unknown(reason)),
    }
}

/// Returns a call as the leader gets it.
fn passed(mut request: Request, term: u64, number: u128) -> Request {
    let Name(name) = request
        .extensions_mut()
        .remove()
        .expect("each call has one");
    let header = |text: String| HeaderValue::try_from(text).expect("it is plain text");
    let headers = request.headers_mut();
    headers.insert(PASSED, header(format!("{term} {number}")));
    headers.insert(NAME, header(name));
    headers.remove(ENCODED_NAME);
    request
}

fn origin(header: &HeaderValue) -> Option<Origin> {
    let (term, number) = header.to_str().ok()?.split_once(' ')?;
    let (term, number) = (term.parse().ok(), number.parse().ok());
    Some(Origin { term, number })
}

impl Pending {
    async fn find_leader(self) -> Response {
        // The time counts from the first failure: an attempt may take long, and lose its leader at the end.
        let mut first_failure = None;
        while first_failure.is_none_or(|at: Instant| at.elapsed() < PATIENCE) {
            if let Some(answer) = self.attempt().await {
                return answer;
            }
            first_failure.get_or_insert_with(Instant::now);
            sleep(PAUSE).await;
        }
        Failure::no_leader("no majority of the replicas answers").into_response()
    }

    async fn attempt(&self) -> Option<Response> {
        let (term, leader) = (*self.site.service.leadership.borrow())?;
        if leader != self.site.id {
            return self.answer_at(leader, term).await;
        }
        let (term, number) = (Some(term), None);
        self.answer_here(Origin { term, number }).await
    }

    /// Returns `None` if this replica doesn't lead in the call's term. Nothing was done then.
    async fn answer_here(&self, origin: Origin) -> Option<Response> {
        let (site, term) = (&self.site, origin.term?);
        if *site.service.leadership.borrow() != Some((term, site.id)) {
            return None;
        }
        // A new leader may not have applied all entries yet, such as one that takes a token away.
        if site.caught_up_term.load(Ordering::SeqCst) < term {
            site.service.barrier().await.ok()?;
            site.caught_up_term.fetch_max(term, Ordering::SeqCst);
        }
        let mut request = self.request();
        request.extensions_mut().insert(origin);
        let answer = self.next.clone().run(request).await;
        answer
            .extensions()
            .get::<NothingDone>()
            .is_none()
            .then_some(answer)
    }

    /// Returns `None` if the call has done nothing, and never will.
    async fn answer_at(&self, leader: ReplicaId, term: u64) -> Option<Response> {
        let awaited = self.site.service.local.receipts.expect();
        let sent = tokio::select! {
            biased;
            sent = self.send(leader, term, awaited.call) => sent,
            // A leader that hangs or is cut off closes no connection.
            () = self.later_leader(term) => Err(Unanswered::Lost("another replica leads now".to_owned())),
        };
        match sent {
            Ok(answer) => Some(answer),
            Err(Unanswered::Refused) => None,
            Err(Unanswered::Lost(reason)) => self.find_outcome(term, &awaited, &reason).await,
        }
    }

    async fn find_outcome(
        &self,
        term: u64,
        awaited: &Awaited<'_>,
        reason: &str,
    ) -> Option<Response> {
        let settled = async {
            self.later_leader(term).await;
            while self.site.service.barrier().await.is_err() {
                sleep(PAUSE).await;
            }
        };
        let is_settled = timeout(PATIENCE, settled).await.is_ok();
        match awaited.found() {
            Found::Answer(answer) => Some(json(answer)),
            Found::Nothing if is_settled => None,
            Found::Nothing | Found::NoAnswer => Some(Failure::unknown(reason).into_response()),
        }
    }

    async fn later_leader(&self, term: u64) {
        let mut leadership = self.site.service.leadership.clone();
        let is_later = leadership.wait_for(|current| current.is_some_and(|(later, _)| later > term));
        if is_later.await.is_err() {
            // This replica has stopped.
            std::future::pending().await
        }
    }

    async fn send(
        &self,
        leader: ReplicaId,
        term: u64,
        number: u128,
    ) -> Result<Response, Unanswered> {
        let request = passed(self.request(), term, number);
        let (parts, body) = self.site.peers.send(leader, request).await?.into_parts();
        // The leader may die in the middle of its answer.
        let body = to_bytes(Body::new(body), usize::MAX).await;
        let body = body.map_err(|error| Unanswered::Lost(error.to_string()))?;
        match parts.status {
            StatusCode::MISDIRECTED_REQUEST => Err(Unanswered::Refused),
            StatusCode::BAD_GATEWAY => Err(Unanswered::Lost("the leader can't tell".to_owned())),
            _ => Ok(Response::from_parts(parts, body.into())),
        }
    }

    fn request(&self) -> Request {
        Request::from_parts(self.parts.clone(), self.body.clone().into())
    }
}
