//! The Timing service, which reads and sets the cluster-wide timeouts. It is an extension of the
//! etcd API.

use std::time::Duration;

use littleraft::config::Timing as Timeouts;
use littleraft_admin::check_cluster_timing;
use littleraft_api::group::timing_server::Timing;
use littleraft_api::group::{GetTimingRequest, SetTimingRequest, TimingResponse};
use tonic::{Request, Response, Status};

use super::Api;

#[tonic::async_trait]
impl Timing for Api {
    async fn get(&self, _: Request<GetTimingRequest>) -> Result<Response<TimingResponse>, Status> {
        self.node.barrier().await?;
        Ok(Response::new(self.current_timing()))
    }

    async fn set(
        &self,
        request: Request<SetTimingRequest>,
    ) -> Result<Response<TimingResponse>, Status> {
        let request = request.into_inner();
        self.node.barrier().await?;
        let current = self.current_timing();
        let or_current = |requested: u64, current: u64| {
            Duration::from_nanos(if requested > 0 { requested } else { current })
        };
        let timing = Timeouts {
            heartbeat: or_current(request.heartbeat_ns, current.heartbeat_ns),
            election: or_current(request.election_ns, current.election_ns),
        };
        check_cluster_timing(timing).map_err(Status::invalid_argument)?;
        self.node.set_timing(timing).await?;
        tracing::info!(
            heartbeat = ?timing.heartbeat,
            election = ?timing.election,
            "changed the cluster's timing"
        );
        Ok(Response::new(self.current_timing()))
    }
}

impl Api {
    fn current_timing(&self) -> TimingResponse {
        let status = self.node.status();
        let timing = status.timing;
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        TimingResponse {
            heartbeat_ns: nanos(timing.heartbeat),
            election_ns: nanos(timing.election),
            agreed: status.membership.timing.is_some(),
        }
    }
}
