//! The HTTP API.
//!
//! A client request passes through these steps: its database is [identified](names), its token is
//! [checked](access), its body is [buffered](bodies), and it is forwarded to the [leader]. The
//! leader checks the token again and runs the [statements](hrana).

mod access;
mod api;
mod bodies;
pub mod connections;
mod file;
mod health;
#[cfg(test)]
mod health_tests;
mod hrana;
mod leader;
#[cfg(test)]
mod leader_tests;
mod metrics;
mod names;
mod namespaces;
#[cfg(test)]
mod namespaces_tests;
mod peers;
mod pipes;
pub mod policy;
mod repair;
mod response;
pub mod shutdown;
#[cfg(test)]
mod tests;
mod upload;
#[cfg(test)]
mod upload_tests;
mod v1;
#[cfg(test)]
mod v1_tests;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use apps_common::Metrics;
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::handler::Handler;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::{delete, get, post};
use littleraft_admin::announce_port;

use crate::http::access::{for_database, for_operator};
pub use crate::http::api::{Api, ApiOptions};
use crate::http::bodies::{MemoryBudget, collect};
use crate::http::leader::{forward, forward_upload};
use crate::http::peers::Peers;
use crate::service::Service;
use crate::statements::streams::Streams;

/// The maximum number of idle streams. The number is limited because each stream keeps files open.
const STREAMS_MAX: usize = 4_000;

impl Api {
    /// Creates the shared state.
    pub fn new(service: Arc<Service>, options: ApiOptions) -> Arc<Self> {
        let streams = Arc::new(Streams::new(STREAMS_MAX));
        tokio::spawn(Arc::clone(&streams).expire_periodically(options.write_idle_timeout));
        Arc::new(Self {
            peers: Peers::new(
                Arc::clone(&service),
                options.tokens.first().map(String::as_str),
                options.connector.clone(),
            ),
            id: service.replica.id(),
            service,
            options,
            streams,
            shutdown: shutdown::ShutdownState::default(),
            caught_up_term: AtomicU64::default(),
        })
    }

    /// Announces this replica's client port to the other replicas, and starts the background
    /// tasks that depend on them.
    pub fn start_peer_tasks(self: &Arc<Self>, port: u16) {
        let replica = self.service.replica.clone();
        tokio::spawn(announce_port(replica, peers::PORT_NAME, port));
        tokio::spawn(policy::initialize(Arc::clone(self)));
        repair::start(self);
    }

    /// Returns the router for all endpoints.
    pub fn router(self: Arc<Self>) -> Router {
        let budget = MemoryBudget::default();
        let on_leader = |router: Router<Arc<Self>>| {
            let router = router.route_layer(from_fn_with_state(Arc::clone(&self), forward));
            router.route_layer(from_fn_with_state(budget.clone(), collect))
        };
        let for_database = from_fn_with_state(Arc::clone(&self), for_database);
        let hrana_routes = Router::new()
            .route("/v2/pipeline", post(hrana::pipeline))
            .route("/v3/pipeline", post(hrana::pipeline))
            .route("/v3/cursor", post(hrana::cursor))
            .route_layer(for_database.clone());
        let v1 = post(hrana::pipeline)
            .route_layer(for_database.clone())
            .route_layer(from_fn_with_state(Arc::clone(&self), forward))
            .route_layer(from_fn(v1::as_pipeline))
            .route_layer(from_fn_with_state(budget.clone(), collect));
        let load = file::load.layer(from_fn_with_state(Arc::clone(&self), forward_upload));
        let files = get(file::save).put(load).route_layer(for_database.clone());
        let files = files.route_layer(from_fn_with_state(Arc::clone(&self), file::catch_up));
        let database_routes = on_leader(hrana_routes)
            .route("/v1/execute", v1.clone())
            .route("/v1/batch", v1)
            .route_layer(for_database)
            .route("/file", files);
        let operator_routes = on_leader(namespaces())
            .route("/metrics", get(metrics::metrics))
            .route("/replica/{cluster}/ready", get(health::for_follower))
            .route("/replica/{cluster}/stopping/{term}", get(shutdown::record))
            .route("/replica/{cluster}/databases", get(repair::inventory))
            .route(
                "/replica/{cluster}/databases/{id}/{index}",
                get(repair::send),
            )
            .route_layer(from_fn_with_state(Arc::clone(&self), for_operator));
        let router = database_routes
            .merge(operator_routes)
            // `collect` and `file::load` enforce their own limits.
            .layer(DefaultBodyLimit::disable())
            // Clients probe these endpoints to detect the supported protocol versions.
            .route("/v2", get(|| async {}))
            .route("/v3", get(|| async {}))
            .route("/health", get(health::health))
            .fallback(names::not_found)
            .method_not_allowed_fallback(names::wrong_method)
            .layer(from_fn_with_state(
                Arc::clone(&self.service.metrics),
                Metrics::track,
            ))
            .with_state(Arc::clone(&self));
        // The database name must be removed from the path before routing.
        let named = Router::new().fallback_service(router);
        let named = named.layer(from_fn_with_state(Arc::clone(&self), names::take_name));
        named.layer(from_fn_with_state(self, health::reject_during_repair))
    }
}

fn namespaces() -> Router<Arc<Api>> {
    use namespaces::{configure, create, fork, list, remove, show};
    Router::new()
        .route("/v1/policy", get(policy::show).post(policy::set))
        .route("/v1/namespaces", get(list))
        .route("/v1/namespaces/{name}", delete(remove))
        .route("/v1/namespaces/{name}/create", post(create))
        .route("/v1/namespaces/{name}/fork/{to}", post(fork))
        .route("/v1/namespaces/{name}/config", get(show).post(configure))
}
