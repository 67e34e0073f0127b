//! Request admission. A replica that has just started has stale state until it has applied its log,
//! and requests must not observe that state.

use axum::http::request::Parts;
use tonic::Status;

use super::callers::manages_cluster;
use super::{Api, requires_leader};
use crate::command::Caller;
use crate::status::no_leader;

impl Api {
    /// Waits until this replica has caught up after startup, then authorizes the request and
    /// returns its caller. The replica must catch up first, because permissions may have changed
    /// while it was down.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no leader or the caller is not authorized to use the method.
    pub(super) async fn authorize(&self, request: &Parts) -> Result<Caller, Status> {
        self.authenticate_connection(request);
        match request.uri.path() {
            // Methods that report this member's health must work while the cluster is unavailable.
            path if path.starts_with("/grpc.health.v1.Health/") => {}
            "/etcdserverpb.Maintenance/Status" => self.node.wait_for_auth_state().await?,
            _ if requires_leader(&request.headers) && self.terminator.is_leaderless() => {
                return Err(no_leader());
            }
            _ => self.node.catch_up().await?,
        }
        self.authenticate_connection(request);
        let caller = self.identify(request)?;
        if !manages_cluster(request.uri.path()) {
            return Ok(caller);
        }
        // The caller's permission may have been revoked by a change that this member has not
        // applied yet.
        self.node.barrier().await?;
        self.identify(request)
    }
}
