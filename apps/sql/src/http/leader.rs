//! Calls go to the leader, from whatever replica a client has asked: transactions live there, and others would only stand in its way.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use little_raft::ReplicaId;
use tokio::time::sleep;

use crate::failure::Failure;
use crate::files::turns::lock;
use crate::http::connections::IDLE_MAX;
use crate::http::{READS, Site, refuse};
use crate::service::Service;

/// A replica has sent this call on. If the next one doesn't lead either, it says so.
const PASSED: HeaderName = HeaderName::from_static("x-little-raft-passed");
/// Time after which a call is given up for which no leader was found.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// The way to the leader.
pub struct Leader {
    client: Client<HttpConnector, Body>,
    /// The address at which a leader of this term answers its clients.
    known: Mutex<Option<(ReplicaId, u64, String)>>,
}

/// Why a call has no answer.
enum Unanswered {
    /// It was not carried out.
    Refused,
    /// Perhaps it was carried out.
    Lost(String),
}

impl Default for Leader {
    fn default() -> Self {
        let mut client = Client::builder(TokioExecutor::new());
        // A call must not be sent on a connection that the leader is about to close.
        client.pool_idle_timeout(IDLE_MAX / 2);
        Self {
            client: client.build_http(),
            known: Mutex::default(),
        }
    }
}

/// Answers a call here if this replica leads, and has the leader answer it otherwise.
pub async fn pass(State(site): State<Site>, request: Request, next: Next) -> Response {
    if request.headers().contains_key(READS) {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await;
    let body = body.expect("`bodies::collect` has read it into memory");
    let begun = Instant::now();
    while begun.elapsed() < PATIENCE {
        let replica = &site.service.replica;
        if replica.status().leader == Some(replica.id()) {
            return next.run(Request::from_parts(parts, body.into())).await;
        }
        if parts.headers.contains_key(PASSED) {
            return (StatusCode::MISDIRECTED_REQUEST, "another replica leads").into_response();
        }
        if let Some(address) = site.leader.address(&site.service).await {
            match site.leader.send(&address, &parts, body.clone()).await {
                Ok(answer) => return answer,
                Err(Unanswered::Refused) => {}
                Err(Unanswered::Lost(error)) => {
                    return refuse(StatusCode::BAD_GATEWAY, Failure::unknown(error));
                }
            }
        }
        sleep(PAUSE).await;
    }
    let failure = Failure::no_leader("no majority of the replicas answers");
    refuse(StatusCode::SERVICE_UNAVAILABLE, failure)
}

impl Leader {
    /// The address at which the leader answers its clients: the host at which other replicas reach it, and a port that it tells.
    async fn address(&self, service: &Service) -> Option<String> {
        let replica = &service.replica;
        let status = replica.status();
        let leader = status.leader?;
        if let Some((id, term, address)) = &*lock(&self.known)
            && (*id, *term) == (leader, status.term)
        {
            return Some(address.clone());
        }
        let port = replica.ask_leader(Bytes::new()).await.ok()?;
        if replica.status().term != status.term {
            // The next leader may have answered.
            return None;
        }
        let port = std::str::from_utf8(&port).ok()?;
        let members = replica.members();
        let member = members.iter().find(|member| member.id == leader)?;
        let (host, _) = member.address.rsplit_once(':')?;
        let address = format!("{host}:{port}");
        *lock(&self.known) = Some((leader, status.term, address.clone()));
        Some(address)
    }

    async fn send(
        &self,
        address: &str,
        parts: &Parts,
        body: Bytes,
    ) -> Result<Response, Unanswered> {
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        let uri: Uri = format!("http://{address}{path}")
            .parse()
            .map_err(|_| Unanswered::Refused)?;
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = parts.method.clone();
        *request.uri_mut() = uri;
        *request.headers_mut() = parts.headers.clone();
        let headers = request.headers_mut();
        headers.insert(PASSED, HeaderValue::from_static("1"));
        // This replica has checked both headers. The leader may not know the name under which it is reached here.
        headers.insert(HOST, HeaderValue::from_static("localhost"));
        headers.remove(ORIGIN);
        match self.client.request(request).await {
            Ok(answer) if answer.status() == StatusCode::MISDIRECTED_REQUEST => {
                Err(Unanswered::Refused)
            }
            Ok(answer) => Ok(answer.map(Body::new)),
            Err(error) if error.is_connect() => Err(Unanswered::Refused),
            Err(error) => Err(Unanswered::Lost(error.to_string())),
        }
    }
}
