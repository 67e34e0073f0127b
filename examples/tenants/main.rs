//! A list for each tenant, in a Raft group of its own on three of five hosts.
//!
//! Start five hosts, each in its own terminal. They store their data in `tenants-1` to `tenants-5`.
//! Neither the HTTP API nor the admin endpoint has authentication, so both are on loopback.
//!
//! ```sh
//! cargo run --example tenants -- 1
//! cargo run --example tenants -- 2
//! cargo run --example tenants -- 3
//! cargo run --example tenants -- 4
//! cargo run --example tenants -- 5
//! ```
//!
//! Send requests to any host, which forwards them if necessary. After status 503, repeat the
//! request on any host. With the same `Idempotency-Key`, an item is appended only once:
//!
//! ```sh
//! curl -X PUT 127.0.0.1:8601/tenants/acme
//! curl 127.0.0.1:8604/tenants/acme/items -H 'Idempotency-Key: a1' -d milk
//! curl 127.0.0.1:8602/tenants/acme/items -H 'Idempotency-Key: a1' -d milk
//! curl 127.0.0.1:8605/tenants/acme/items   # ["milk"]
//! curl -X DELETE 127.0.0.1:8605/tenants/acme
//! ```
//!
//! `littleraft-admin groups --endpoints 127.0.0.1:9601` shows where each tenant is. `state.rs` has
//! the state machine, `host.rs` the use of the groups, and this file the HTTP API.

mod host;
mod state;
#[cfg(test)]
mod tests;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{self, Path, Request};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use axum::{Json, Router};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use littleraft_admin::{Admin, groups_shutdown_signal};
use littleraft_groups::{Groups, Options};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::host::{CATALOG, Error, Host};
use crate::state::{State, Tenant};

const HOSTS: [u64; 5] = [1, 2, 3, 4, 5];
/// Marks a request that must not be forwarded again.
const FORWARDED: &str = "x-forwarded-by-host";
const FORWARD_TIMEOUT: Duration = Duration::from_secs(15);
const BODY_BYTES_MAX: usize = 64 << 10;

static CLIENT: LazyLock<Client<HttpConnector, Body>> =
    LazyLock::new(|| Client::builder(TokioExecutor::new()).build_http());

type Shared = extract::State<Arc<Host>>;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init();
    let id = std::env::args().nth(1).and_then(|id| id.parse().ok());
    let id: u64 = id.filter(|id| HOSTS.contains(id)).ok_or("usage: tenants ID, from 1 to 5")?;
    let addresses = HOSTS.map(|id| (id, format!("127.0.0.1:760{id}")));

    let options = Options::new(id, format!("127.0.0.1:760{id}"), format!("tenants-{id}"));
    let groups = Groups::start(options, |_group, builder| builder.start(State::default))?;
    groups.create(CATALOG, addresses.clone())?;
    Admin::new().allow_unauthenticated().serve_groups(&groups, format!("127.0.0.1:960{id}"))?;

    let host = Arc::new(Host { id, groups: groups.clone(), addresses: addresses.into() });
    let routes = Router::new()
        .route("/tenants/{name}", put(create).delete(delete))
        .route("/tenants/{name}/items", get(items).post(append))
        .route_layer(from_fn_with_state(host.clone(), forward))
        .with_state(host);
    let listener = TcpListener::bind(format!("127.0.0.1:860{id}")).await?;
    let shutdown = groups_shutdown_signal(groups.clone())?;
    axum::serve(listener, routes).with_graceful_shutdown(shutdown).await?;
    Ok(groups.stop().await?)
}

async fn create(host: Shared, Path(name): Path<String>) -> Result<Json<Tenant>, Error> {
    host.create(&name).await.map(Json)
}

async fn delete(host: Shared, Path(name): Path<String>) -> Result<(), Error> {
    host.delete(&name).await
}

async fn items(host: Shared, Path(name): Path<String>) -> Result<Json<Vec<String>>, Error> {
    host.items(&name).await.map(Json)
}

async fn append(
    host: Shared,
    Path(name): Path<String>,
    headers: HeaderMap,
    item: String,
) -> Result<Json<usize>, Error> {
    let key = headers.get("idempotency-key").map(|key| key.as_bytes().escape_ascii().to_string());
    host.append(&name, key, item).await.map(Json)
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Elsewhere => StatusCode::MISDIRECTED_REQUEST,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::InProgress => StatusCode::CONFLICT,
            Self::KeyReused => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Read(_) | Self::Propose(_) | Self::Groups(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        (status, format!("{self}\n")).into_response()
    }
}

/// Serves a request here if possible, and otherwise on the first other host that can.
async fn forward(
    host: Shared,
    Path(name): Path<String>,
    request: Request,
    next: Next,
) -> Result<Response, StatusCode> {
    let (mut parts, body) = request.into_parts();
    let body = to_bytes(body, BODY_BYTES_MAX).await.or(Err(StatusCode::PAYLOAD_TOO_LARGE))?;
    let response = next.run(Request::from_parts(parts.clone(), body.clone().into())).await;
    let is_forwarded = parts.headers.insert(FORWARDED, host.id.into()).is_some();
    if response.status() != StatusCode::MISDIRECTED_REQUEST || is_forwarded {
        return Ok(response);
    }
    let likely = host.find(&name).await.map(|tenant| tenant.hosts).unwrap_or_default();
    let mut others: Vec<u64> = HOSTS.into_iter().filter(|id| *id != host.id).collect();
    others.sort_by_key(|id| !likely.contains(id));
    let path = parts.uri.path().to_owned();
    for id in others {
        parts.uri =
            format!("http://127.0.0.1:860{id}{path}").parse().or(Err(StatusCode::BAD_REQUEST))?;
        let request = Request::from_parts(parts.clone(), Body::from(body.clone()));
        match timeout(FORWARD_TIMEOUT, CLIENT.request(request)).await {
            Ok(Ok(response)) if response.status() == StatusCode::MISDIRECTED_REQUEST => {}
            Ok(Ok(response)) => return Ok(response.map(Body::new)),
            Ok(Err(error)) if error.is_connect() => {}
            // The request may have been executed, so only the client can decide to repeat it.
            _ => break,
        }
    }
    Err(StatusCode::SERVICE_UNAVAILABLE)
}
