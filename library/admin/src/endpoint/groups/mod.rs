//! The endpoint of a host that runs many groups.

mod host;
mod metrics;
mod readiness;
mod status;

use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use littleraft::raw::RawStateMachine;
use littleraft_groups::{Error, Groups};
use serde::de::IgnoredAny;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use self::host::Host;
pub use self::readiness::until_ready;
use super::api::{self, ApiError, ApiResult};
use super::{Admin, Routes, ServeError, Stopped, data, probes};

impl Admin {
    /// Serves one endpoint for all `groups` of a host at `address`, on a thread of its own, and
    /// returns the address that it has bound. Requires the feature `groups`.
    ///
    /// The endpoint holds a clone of `groups`, so the host runs until you [stop](Groups::stop) it,
    /// which also closes the port. The credentials and the port are as in [`serve`](Self::serve).
    ///
    /// | Route | Credentials | Response |
    /// |---|---|---|
    /// | `/health` | no | 200 until the host has stopped, even if groups have failed |
    /// | `/ready` | no | 200 if the host is ready, or 503 with the reason |
    /// | `/metrics` | no | Prometheus metrics, whose number does not depend on the groups |
    /// | `/status`, `/groups`, `/delete-group`, `/drain`, `/finish-upgrade` | yes | The API of the command-line tool |
    /// | `/groups/{id}/ready` | no | The same for one group, or 404 if it is not open |
    /// | `/groups/{id}/...` | yes | Its `status`, `members`, `leader`, `timing`, `finish-upgrade`, `backup`, `log` and `state` |
    ///
    /// A host becomes ready once it has known of a group for three seconds, and each of its groups
    /// has caught up, or has had no leader on any host for ten seconds. An empty host waits for a
    /// minute without any sign of a peer instead. It then remains ready, unless the process is
    /// shutting down or most of its groups have no leader, are paused or have failed. A group that
    /// you have stopped does not count.
    ///
    /// A host sends one backup at a time, and has no dashboard.
    ///
    /// ```no_run
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # type Groups = littleraft_groups::Groups<Counter>;
    /// # async fn run(groups: Groups) -> Result<(), Box<dyn std::error::Error>> {
    /// use littleraft_admin::{Admin, groups_shutdown_signal, read_tokens};
    ///
    /// Admin::new().tokens(read_tokens("admin-token")?).serve_groups(&groups, "10.0.0.1:9001")?;
    /// groups_shutdown_signal(groups.clone())?.await;
    /// groups.stop().await?;
    /// # Ok(())
    /// # }
    /// # fn main() {}
    /// ```
    ///
    /// # Errors
    /// Returns an error if there are no credentials, the address cannot be bound, or the TLS
    /// configuration or the metrics cannot be set up.
    pub fn serve_groups<M: RawStateMachine>(
        self,
        groups: &Groups<M>,
        address: impl ToSocketAddrs,
    ) -> Result<SocketAddr, ServeError> {
        let listener = TcpListener::bind(address)?;
        let address = listener.local_addr()?;
        self.prepare_own_port()?;
        let host = Host::new(groups.clone());
        metrics::register(&host, &self.registry)?;
        let (sender, stopped) = watch::channel(());
        let routes = self.host_routes(&host, stopped);
        self.into_server(routes).spawn(listener, async move {
            tokio::select! {
                () = readiness::monitor(&host) => {}
                _ = host.groups.stopped() => {}
            }
            sender.send_replace(());
        })?;
        groups.set_admin_port(address.port());
        Ok(address)
    }

    fn host_routes<M: RawStateMachine>(&self, host: &Arc<Host<M>>, stopped: Stopped) -> Routes {
        let for_each_group = |routes: Router| {
            let select = from_fn_with_state(host.clone(), select_group);
            Router::new().nest("/groups/{id}", routes.route_layer(select))
        };
        let public = for_each_group(probes::replica_routes::<M>())
            .merge(probes::process_routes(self.registry.clone(), stopped.clone()))
            .route("/ready", get(ready).with_state(host.clone()));
        let api = for_each_group(api::routes::<M>().merge(data::routes::<M>()))
            .route("/status", get(status::report).with_state(host.clone()))
            .route("/groups", get(status::list).with_state(host.clone()))
            .route("/delete-group", post(delete).with_state(host.clone()))
            .route("/drain", post(drain).with_state(host.clone()))
            .route("/finish-upgrade", post(finish_upgrade).with_state(host.clone()));
        Routes { public, protected: self.protect(api), stopped }
    }
}

/// Makes the group in the path the target of the request.
async fn select_group<M: RawStateMachine>(
    State(host): State<Arc<Host<M>>>,
    Path(group): Path<u64>,
    mut request: Request,
    next: Next,
) -> Response {
    match host.groups.get(group) {
        Ok(_) => {
            request.extensions_mut().insert(Arc::new(host.target(group, host.admin_ports())));
            next.run(request).await
        }
        Err(error @ Error::NotOpen(_)) => {
            (StatusCode::NOT_FOUND, error.to_string()).into_response()
        }
        // The reason is omitted, because it may quote the application's data.
        Err(_) => {
            let reason = format!("group {group} has failed to start; see `status` without --group");
            ApiError::unavailable(reason).into_response()
        }
    }
}

async fn ready<M: RawStateMachine>(
    State(host): State<Arc<Host<M>>>,
) -> Result<&'static str, ApiError> {
    readiness::check(&host).map_err(|reason| ApiError::unavailable(format!("{reason}\n")))?;
    Ok("ready\n")
}

async fn finish_upgrade<M: RawStateMachine>(
    State(host): State<Arc<Host<M>>>,
    Json(_): Json<IgnoredAny>,
) -> ApiResult<()> {
    let started = spawn_blocking(move || host.groups.finish_upgrade()).await;
    started.map_err(ApiError::unavailable)?.await.map(Json).map_err(ApiError::failed)
}

async fn delete<M: RawStateMachine>(
    State(host): State<Arc<Host<M>>>,
    Json(group): Json<u64>,
) -> ApiResult<()> {
    host.groups.delete(group).await.map(Json).map_err(ApiError::failed)
}

/// Starts a drain and waits for it, or cancels it.
async fn drain<M: RawStateMachine>(
    State(host): State<Arc<Host<M>>>,
    Json(is_draining): Json<bool>,
) -> ApiResult<bool> {
    if is_draining {
        host.groups.drain().await.map_err(|error| {
            ApiError::failed(format!("the host still leads groups, and keeps draining: {error}"))
        })?;
    } else {
        host.groups.resume();
    }
    Ok(Json(is_draining))
}
