//! The API of a witness, which reports its own status and directs clients that request data to
//! other members.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use littleraft::membership::ReplicaId;
use littleraft::status::Status as ReplicaStatus;
use littleraft_api::NO_DATA;
use littleraft_api::etcdserverpb::maintenance_server::{Maintenance, MaintenanceServer};
use littleraft_api::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeRequest,
    DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, ResponseHeader, SnapshotRequest, StatusRequest, StatusResponse,
};
use tonic::{Request, Response, Status};

use super::dispatch::Routers;
use super::maintenance::common_status;
use super::{backup, http};
use crate::metrics::Metrics;

/// Shared state of a witness's request handlers.
pub struct Witness {
    /// The replica.
    pub replica: littleraft::Replica<littleraft::membership::Witness>,
    /// The known names of other members.
    pub names: BTreeMap<ReplicaId, String>,
    /// The witness's metrics.
    pub metrics: Arc<Metrics>,
}

// Only `status` is routed. The trait requires the other methods.
#[tonic::async_trait]
impl Maintenance for Witness {
    async fn status(
        &self,
        _request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let status = self.status();
        let header = ResponseHeader {
            cluster_id: status.cluster_id.unwrap_or_default(),
            member_id: status.id.0,
            revision: 0,
            raft_term: status.term,
        };
        Ok(Response::new(StatusResponse { is_witness: true, ..common_status(&status, header) }))
    }

    async fn alarm(
        &self,
        _request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        Err(self.no_data())
    }

    type SnapshotStream = backup::Chunks;

    async fn snapshot(
        &self,
        _request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        Err(self.no_data())
    }

    async fn move_leader(
        &self,
        _request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        Err(self.no_data())
    }

    async fn defragment(
        &self,
        _request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        Err(self.no_data())
    }

    async fn hash(&self, _request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        Err(self.no_data())
    }

    async fn hash_kv(
        &self,
        _request: Request<HashKvRequest>,
    ) -> Result<Response<HashKvResponse>, Status> {
        Err(self.no_data())
    }

    async fn downgrade(
        &self,
        _request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        Err(self.no_data())
    }
}

impl Witness {
    /// Returns the routers for all services and HTTP endpoints.
    pub fn routers(self: Arc<Self>) -> Routers {
        let maintenance = MaintenanceServer::from_arc(Arc::clone(&self));
        let router = Router::new().route_service("/etcdserverpb.Maintenance/Status", maintenance);
        http::add_to_witness(router, self)
    }

    /// Returns the replica's status.
    pub fn status(&self) -> ReplicaStatus {
        self.replica.status()
    }

    /// Returns the error for requests that need data.
    pub fn no_data(&self) -> Status {
        let status = self.status();
        let leader = status.leader.and_then(|leader| status.membership.member(leader));
        let text = match leader {
            None => format!("{NO_DATA}: try another member; no leader is known"),
            Some(leader) => {
                let name_prefix = self.names.get(&leader.id).map(|name| format!("{name}, "));
                let name_prefix = name_prefix.unwrap_or_default();
                let id = leader.id;
                let peer_address = &leader.address;
                format!(
                    "{NO_DATA}: try another member, such as the leader, {name_prefix}{id:x}, \
                     with peer address {peer_address}"
                )
            }
        };
        Status::unavailable(text)
    }
}
