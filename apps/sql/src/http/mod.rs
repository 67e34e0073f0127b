//! The pages of the server.

mod bodies;
pub mod connections;
mod file;
mod leader;
#[cfg(test)]
mod tests;
mod upload;
#[cfg(test)]
mod upload_tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apps_group::METRICS_TYPE;
use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use libsql_hrana::proto::{
    CursorEntry, CursorReqBody, CursorRespBody, PipelineReqBody, PipelineRespBody, StepBeginEntry,
    StepEndEntry, StepErrorEntry,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::failure::Failure;
use crate::http::bodies::{MemoryBudget, collect};
use crate::http::leader::{Leader, pass};
use crate::service::Service;
use crate::statements::client::Caller;
use crate::statements::hrana::{answer, batch, error};
use crate::statements::session::Session;
use crate::statements::streams::Streams;

/// The most sessions that may wait for their clients. Each has files open.
const STREAMS_MAX: usize = 2_000;
/// With this header, any replica answers reads from what it has.
pub const READS: HeaderName = HeaderName::from_static("x-little-raft-reads");

/// The state that all calls share.
#[derive(Clone)]
pub struct Site {
    /// The replica.
    pub service: Arc<Service>,
    /// The way to the leader.
    pub leader: Arc<Leader>,
    /// The permit for the one upload that may run.
    pub upload: Arc<Semaphore>,
    streams: Arc<Streams>,
    token: Option<Arc<str>>,
}

/// Returns all pages. With a token, only those who know it get more than the server's health.
pub fn pages(service: Arc<Service>, token: Option<Arc<str>>) -> Router {
    let site = Site {
        service,
        leader: Arc::default(),
        upload: Arc::new(Semaphore::new(1)),
        streams: Arc::new(Streams::new(STREAMS_MAX)),
        token,
    };
    tokio::spawn(Arc::clone(&site.streams).watch());
    let calls = Router::new()
        .route("/v2/pipeline", post(pipeline))
        .route("/v3/pipeline", post(pipeline))
        .route("/v3/cursor", post(cursor))
        .route_layer(from_fn_with_state(site.clone(), pass))
        .route_layer(from_fn_with_state(MemoryBudget::default(), collect));
    let files = Router::new()
        .route("/file", get(file::save).put(file::load))
        .route("/metrics", get(metrics));
    calls
        .merge(files)
        // `collect` and `file::load` have bounds of their own.
        .layer(DefaultBodyLimit::disable())
        .route_layer(from_fn_with_state(site.clone(), authorize))
        // With these, clients find out which versions of the protocol there are.
        .route("/v2", get(|| async {}))
        .route("/v3", get(|| async {}))
        .route("/health", get(health))
        .with_state(site)
}

/// An error outside of a request's own answer.
pub fn refuse(status: StatusCode, failure: Failure) -> Response {
    (status, Json(error(failure))).into_response()
}

async fn authorize(State(site): State<Site>, request: Request, next: Next) -> Response {
    let given = request.headers().get(AUTHORIZATION);
    let given = given.and_then(|it| it.to_str().ok()?.strip_prefix("Bearer "));
    let is_right = |token: &str| {
        // To compare hashes takes the same time for all wrong tokens.
        given.is_some_and(|given| Sha256::digest(given) == Sha256::digest(token))
    };
    if site.token.as_deref().is_none_or(is_right) {
        return next.run(request).await;
    }
    let failure = Failure::new(
        "AUTH_REJECTED",
        "this database needs its token, as `authToken`",
    );
    refuse(StatusCode::UNAUTHORIZED, failure)
}

async fn health(State(site): State<Site>) -> Response {
    match site.service.replica.status().leader {
        Some(_) => "OK".into_response(),
        None => (
            StatusCode::SERVICE_UNAVAILABLE,
            "no majority of the replicas answers",
        )
            .into_response(),
    }
}

async fn metrics(State(site): State<Site>) -> Response {
    let service = &site.service;
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let own = [
        (
            "commits_total",
            "Transactions that were committed here",
            count(&service.commits),
        ),
        (
            "conflicts_total",
            "Transactions that were refused, as another one came first",
            count(&service.conflicts),
        ),
        (
            "streams",
            "Sessions that wait for their client's next call",
            site.streams.count() as u64,
        ),
    ];
    let page = apps_group::metrics("sql", &service.replica.status(), &own);
    ([(CONTENT_TYPE, METRICS_TYPE)], page).into_response()
}

async fn pipeline(State(site): State<Site>, headers: HeaderMap, body: Bytes) -> Response {
    carry_out(body, move |request: PipelineReqBody, caller| {
        let mut session = Some(site.session(request.baton, &headers, caller)?);
        let requests = request.requests.into_iter();
        let results = requests
            .map(|request| answer(&mut session, request))
            .collect();
        let response = PipelineRespBody {
            baton: session.and_then(|session| site.streams.put(session)),
            base_url: None,
            results,
        };
        Ok(json(&response))
    })
    .await
}

/// Answers one batch in many lines.
async fn cursor(State(site): State<Site>, headers: HeaderMap, body: Bytes) -> Response {
    carry_out(body, move |request: CursorReqBody, caller| {
        let mut session = site.session(request.baton, &headers, caller)?;
        let result = batch(&mut session, &request.batch);
        let first = CursorRespBody {
            baton: site.streams.put(session),
            base_url: None,
        };
        let mut lines = json(&first);
        let mut add = |entry: CursorEntry| {
            lines.push(b'\n');
            lines.extend(json(&entry));
        };
        for (step, outcome) in result
            .step_results
            .into_iter()
            .zip(result.step_errors)
            .enumerate()
        {
            let step = step as u32;
            match outcome {
                (Some(done), _) => {
                    let cols = done.cols;
                    add(CursorEntry::StepBegin(StepBeginEntry { step, cols }));
                    done.rows
                        .into_iter()
                        .for_each(|row| add(CursorEntry::Row { row }));
                    add(CursorEntry::StepEnd(StepEndEntry {
                        affected_row_count: done.affected_row_count,
                        last_insert_rowid: done.last_insert_rowid,
                    }));
                }
                (None, Some(error)) => add(CursorEntry::StepError(StepErrorEntry { step, error })),
                (None, None) => {}
            }
        }
        Ok(lines)
    })
    .await
}

impl Site {
    fn session(
        &self,
        baton: Option<String>,
        headers: &HeaderMap,
        caller: Caller,
    ) -> Result<Session, Failure> {
        let mut session = match baton {
            Some(baton) => self.streams.take(&baton),
            None => Session::new(Arc::clone(&self.service), headers.contains_key(READS)),
        }?;
        session.begin_call(caller);
        Ok(session)
    }
}

/// Reads a request, and answers it on a thread that may wait.
async fn carry_out<R: DeserializeOwned + Send + 'static>(
    body: Bytes,
    work: impl FnOnce(R, Caller) -> Result<Vec<u8>, Failure> + Send + 'static,
) -> Response {
    let request = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(error) => {
            let failure = Failure::new(
                "REQUEST_INVALID",
                format!("the request can't be read: {error}"),
            );
            return refuse(StatusCode::BAD_REQUEST, failure);
        }
    };
    // This future is dropped when the client hangs up, and the thread goes on. The thread notices that `call` is gone.
    let call = Arc::new(());
    let caller = Arc::downgrade(&call);
    match spawn_blocking(move || work(request, caller)).await {
        Ok(Ok(answer)) => {
            ([(CONTENT_TYPE, "application/json")], Body::from(answer)).into_response()
        }
        Ok(Err(failure)) => refuse(StatusCode::BAD_REQUEST, failure),
        Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, Failure::unknown(error)),
    }
}

fn json(answer: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(answer).expect("an answer can be written")
}
