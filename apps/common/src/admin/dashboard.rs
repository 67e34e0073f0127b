//! The dashboard on the admin port, which merges the dashboards of all members.

use std::io;
use std::pin::Pin;

use axum::Router;
use axum::body::Body;
use axum::middleware::map_response;
use axum::response::Response;
use futures_util::StreamExt;
use littleraft::Replica;
use littleraft::raw::RawStateMachine;
use littleraft_dashboard::{Dashboard, Peers, Recorder};

use super::endpoint::PORT_NAME;
use super::target::Http;
use crate::{announced_address, shutdown};

/// The path of the dashboard on the admin port.
pub(super) const PATH: &str = "/dashboard";

/// The other members, at the admin ports that they have announced.
struct Members<M: RawStateMachine> {
    replica: Replica<M>,
    http: Http,
}

/// Returns the routes of the dashboard. The caller must authenticate their requests.
pub(super) fn routes<M: RawStateMachine>(
    replica: &Replica<M>,
    recorder: &Recorder,
    http: Http,
) -> Router {
    let replica = replica.clone();
    let dashboard = Dashboard::new()
        // The port always requires credentials, which a website that uses DNS rebinding lacks.
        .allow_hosts(["*"])
        .custom_peers(Members { replica, http });
    let routes = dashboard.router(Some(recorder));
    Router::new().nest_service(PATH, routes.layer(map_response(end_at_shutdown)))
}

/// Ends a stream when the process begins to shut down, which waits for all open responses.
async fn end_at_shutdown(response: Response) -> Response {
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(shutdown::draining())))
}

impl<M: RawStateMachine> Peers for Members<M> {
    fn urls(&self) -> Vec<String> {
        let status = self.replica.status();
        let others = status.members.iter().filter(|other| other.id != status.id);
        let addresses = others.filter_map(|member| announced_address(member, PORT_NAME));
        addresses.collect()
    }

    fn open(&self, address: &str) -> Pin<Box<dyn Future<Output = io::Result<Body>> + Send>> {
        let (http, address) = (self.http.clone(), address.to_owned());
        Box::pin(async move {
            let body = http.open(&address, &format!("{PATH}/reports"), None).await;
            body.map_err(io::Error::other)
        })
    }
}
