//! The dashboard, which merges the dashboards of all members.

use std::io;
use std::pin::Pin;

use axum::Router;
use axum::body::Body;
use littleraft::Builder;
use littleraft::raw::RawStateMachine;
use littleraft::request::WeakReplica;
use littleraft_dashboard::{Dashboard, Peers};

use crate::announce::announced_address;
use crate::http::Http;

/// The other members, at the admin ports that they have announced.
struct Members<M: RawStateMachine> {
    replica: WeakReplica<M>,
    http: Http,
}

/// Returns the routes of the dashboard. The caller must authenticate their requests.
pub(super) fn attach<M: RawStateMachine>(builder: Builder<M>, http: Http) -> (Builder<M>, Router) {
    let replica = builder.weak_replica();
    let (builder, routes) = Dashboard::new()
        // The dashboard requires credentials, which a website that uses DNS rebinding lacks.
        .allow_hosts(["*"])
        .custom_peers(Members { replica, http })
        .attach(builder);
    (builder, Router::new().nest_service("/dashboard", routes))
}

impl<M: RawStateMachine> Peers for Members<M> {
    fn urls(&self) -> Vec<String> {
        let Some(status) = self.replica.upgrade().map(|replica| replica.status()) else {
            return Vec::new();
        };
        let others = status.membership.members.iter().filter(|other| other.id != status.id);
        let addresses = others.filter_map(announced_address);
        addresses.collect()
    }

    fn open(&self, address: &str) -> Pin<Box<dyn Future<Output = io::Result<Body>> + Send>> {
        let http = self.http.clone();
        let address = address.to_owned();
        Box::pin(async move {
            let body = http.open(&address, "/dashboard/reports", None).await;
            body.map_err(io::Error::other)
        })
    }
}
