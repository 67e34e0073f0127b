//! A replica that has just started has an old state until it has applied its log. No call sees that state.

use axum::http::request::Parts;
use tonic::Status;

use super::Api;
use super::callers::manages_cluster;
use crate::command::Caller;

impl Api {
    /// Returns the caller of a request, once this replica has caught up since its start. Rights, too, may have changed meanwhile.
    ///
    /// # Errors
    /// If there is no leader, or the caller has no right to the method.
    pub(super) async fn let_pass(&self, request: &Parts) -> Result<Caller, Status> {
        self.note_login(request);
        if !is_about_replica(request.uri.path()) {
            self.check_leader(&request.headers)?;
            self.node.catch_up().await?;
            self.note_login(request);
        }
        let caller = self.identify(request)?;
        if !manages_cluster(request.uri.path()) {
            return Ok(caller);
        }
        // The caller may have lost its right, and this member may not know that yet.
        self.node.barrier().await?;
        self.identify(request)
    }
}

/// Returns whether a method tells how the replica is. Such a method must work when nothing else does.
fn is_about_replica(path: &str) -> bool {
    path == "/etcdserverpb.Maintenance/Status" || path.starts_with("/grpc.health.v1.Health/")
}
