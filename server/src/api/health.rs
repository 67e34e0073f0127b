//! Health checks: `/health`, the `/livez` and `/readyz` endpoints that etcd added in 3.5.12, and
//! the gRPC health service.

use std::fmt::Write;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use littleraft::status::Status as ReplicaStatus;
use littleraft_api::etcdserverpb::RangeRequest;
use littleraft_api::health::health_check_response::ServingStatus;
use littleraft_api::health::health_server::Health;
use littleraft_api::health::{HealthCheckRequest, HealthCheckResponse};
use serde_json::json;
use tonic::Status;

use super::witness::Witness;
use super::{Api, http::json_response};
use crate::node::awaits_promotion;
use crate::status;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a health watch polls while the status does not change.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Failure reasons, worded as in etcd.
const NO_LEADER: &str = "RAFT NO LEADER";
const NO_SPACE: &str = "ALARM NOSPACE";
/// A member counts as a learner until its promotion is committed.
const LEARNER: &str = "this member is a learner";
/// The query parameter that restricts the check to this member.
const SERIALIZABLE: &str = "serializable=true";
/// The query parameter that makes the health check ignore the NOSPACE alarm.
const EXCLUDE_NO_SPACE: &str = "exclude=NOSPACE";

/// Liveness checks. If one fails, the member should be restarted.
const LIVEZ: &[Check] = &[Check::SerializableRead];
/// Readiness checks. If one fails, the member should not receive requests.
const READYZ: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

#[derive(Clone, Copy)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    /// Runs the check and returns the reason if it fails.
    async fn failure(self, api: &Api) -> Option<String> {
        match self {
            Self::DataCorruption => api.reader.failure().map(|error| error.to_string()),
            Self::SerializableRead => {
                let request =
                    RangeRequest { key: Bytes::from_static(&[0]), ..RangeRequest::default() };
                let read = api.reader.range(&request);
                read.err().map(|rejection| rejection.to_string())
            }
            Self::LinearizableRead => read_failure(api).await,
            Self::NonLearner => (!api.node.status().is_voter).then(|| LEARNER.into()),
        }
    }
}

/// Returns the health endpoints.
pub fn routes() -> Router<Arc<Api>> {
    let mut routes = Router::new().route("/health", get(health));
    for (path, checks) in [("/livez", LIVEZ), ("/readyz", READYZ)] {
        routes = routes.route(path, check_route(checks));
        for check in checks {
            let path = format!("{path}/{}", check.name());
            routes = routes.route(&path, check_route(std::slice::from_ref(check)));
        }
    }
    routes
}

fn check_route(checks: &'static [Check]) -> axum::routing::MethodRouter<Arc<Api>> {
    get(move |State(api): State<Arc<Api>>, uri: Uri| async move { run(&api, checks, &uri).await })
}

async fn run(api: &Api, checks: &[Check], uri: &Uri) -> Response {
    let mut lines = String::new();
    let mut is_healthy = true;
    for check in checks {
        let name = check.name();
        if has_query_pair(uri, &format!("exclude={name}")) {
            continue;
        }
        let written = match check.failure(api).await {
            None => writeln!(lines, "[+]{name} ok"),
            Some(reason) => {
                is_healthy = false;
                writeln!(lines, "[-]{name} failed: {reason}")
            }
        };
        written.expect("writing to a string should not fail");
    }
    match is_healthy {
        false => (StatusCode::SERVICE_UNAVAILABLE, lines).into_response(),
        true if has_parameter(uri, "verbose") => (lines + "ok\n").into_response(),
        true => "ok\n".into_response(),
    }
}

/// Returns the health endpoints of a witness. A witness is healthy if it is a voter and in
/// contact with a leader.
pub fn witness_routes() -> Router<Arc<Witness>> {
    let health = |State(witness): State<Arc<Witness>>, uri: Uri| async move {
        let status = witness.status();
        health_response(&if has_query_pair(&uri, SERIALIZABLE) {
            String::new()
        } else if status.leader.is_none() {
            repair_wait_reason(&status).unwrap_or_else(|| NO_LEADER.to_owned())
        } else if awaits_promotion(&status) {
            LEARNER.to_owned()
        } else {
            String::new()
        })
    };
    let ready = |State(witness): State<Arc<Witness>>| async move {
        let status = witness.status();
        let text = if status.leader.is_none() {
            let reason = repair_wait_reason(&status).unwrap_or_else(|| "no leader".into());
            format!("[-]leader failed: {reason}\n")
        } else if !status.is_voter {
            format!("[-]non_learner failed: {LEARNER}\n")
        } else {
            return "ok\n".into_response();
        };
        (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
    };
    Router::new()
        .route("/health", get(health))
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
}

/// Returns whether the query contains the pair `expected`.
fn has_query_pair(uri: &Uri, expected: &str) -> bool {
    let query = uri.query().unwrap_or_default();
    query.split('&').any(|part| part == expected)
}

/// Returns whether the query contains the parameter `expected`. As in etcd, its value is ignored.
fn has_parameter(uri: &Uri, expected: &str) -> bool {
    let query = uri.query().unwrap_or_default();
    let mut names = query.split('&').map(|part| part.split('=').next());
    names.any(|name| name == Some(expected))
}

async fn health(State(api): State<Arc<Api>>, uri: Uri) -> Response {
    let reason = if api.is_out_of_space() && !has_query_pair(&uri, EXCLUDE_NO_SPACE) {
        NO_SPACE.to_owned()
    } else if has_query_pair(&uri, SERIALIZABLE) {
        String::new()
    } else if api.node.status().leader.is_none() {
        repair_wait_reason(&api.node.status()).unwrap_or_else(|| NO_LEADER.to_owned())
    } else if let Some(failure) = read_failure(&api).await {
        format!("RANGE ERROR:{failure}")
    } else if !api.node.has_caught_up() && awaits_promotion(&api.node.status()) {
        LEARNER.to_owned()
    } else {
        String::new()
    };
    health_response(&reason)
}

/// Describes the repair if it is waiting for the other members.
pub(super) fn repair_wait_reason(status: &ReplicaStatus) -> Option<String> {
    let reason = status.repair.as_ref()?.waiting.as_ref()?;
    Some(format!("repair in progress, waiting for peers: {reason}"))
}

/// Attempts a linearizable read and returns the reason if it fails.
async fn read_failure(api: &Api) -> Option<String> {
    let result = tokio::time::timeout(TIMEOUT, api.node.barrier()).await;
    let failure = result.unwrap_or_else(|_| Err(status::timed_out())).err();
    failure.map(|status| status.message().to_owned())
}

/// Builds the `/health` response. An empty `reason` means healthy.
pub(super) fn health_response(reason: &str) -> Response {
    let healthy = reason.is_empty();
    let code = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = json!({"health": healthy.to_string(), "reason": reason});
    json_response(code, &body)
}

/// The gRPC health service. As in etcd, it reports whether the server has started serving. The
/// status does not change if the leader is lost, because the member can still serve requests that
/// need no leader.
pub struct Serving(pub Arc<Api>);

impl Serving {
    fn status(api: &Api) -> ServingStatus {
        if api.node.has_caught_up() { ServingStatus::Serving } else { ServingStatus::NotServing }
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[tonic::async_trait]
impl Health for Serving {
    async fn check(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<HealthCheckResponse>, Status> {
        match &request.get_ref().service[..] {
            "" => Ok(tonic::Response::new(response(Self::status(&self.0)))),
            _ => Err(Status::not_found("unknown service")),
        }
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<Self::WatchStream>, Status> {
        let is_known = request.get_ref().service.is_empty();
        let termination = self.0.terminator.wait(false);
        let initial = (Arc::clone(&self.0), None);
        let changes = stream::unfold(initial, move |(api, last_sent)| async move {
            loop {
                let status =
                    if is_known { Self::status(&api) } else { ServingStatus::ServiceUnknown };
                if last_sent != Some(status) {
                    return Some((Ok(response(status)), (api, Some(status))));
                }
                api.node.changed_or(WATCH_INTERVAL).await;
            }
        });
        Ok(tonic::Response::new(Box::pin(changes.take_until(termination))))
    }
}
