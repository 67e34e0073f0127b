//! Requests about the membership, the leader and the timeouts. Adding and removing a member are
//! safe to retry, even if an earlier attempt took effect and its response was lost.

use std::time::Duration;

use littleraft_api::etcdserverpb::cluster_client::ClusterClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberRemoveRequest,
    MoveLeaderRequest,
};
use littleraft_api::group::timing_client::TimingClient;
use littleraft_api::group::witnesses_client::WitnessesClient;
use littleraft_api::group::{AddWitnessRequest, SetTimingRequest, TimingResponse};
use tonic::Status;

use super::{Client, timed};

const TIMEOUT: Duration = Duration::from_secs(15);

impl Client {
    /// Returns the members.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out.
    pub async fn members(&self) -> Result<Vec<Member>, Status> {
        let mut cluster = ClusterClient::new(self.channel.clone());
        let request = MemberListRequest { linearizable: true };
        Ok(timed(TIMEOUT, cluster.member_list(request)).await?.members)
    }

    /// Returns the member whose peer address (`host:port`) is `peer_address`.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out.
    pub async fn member_at(&self, peer_address: &str) -> Result<Option<Member>, Status> {
        let url = format!("http://{peer_address}");
        let members = self.members().await?;
        Ok(members.into_iter().find(|member| member.peer_ur_ls.contains(&url)))
    }

    /// Adds a voter that has not been started yet.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out.
    pub async fn add_member(&self, peer_address: &str) -> Result<(), Status> {
        let mut cluster = ClusterClient::new(self.channel.clone());
        let request = MemberAddRequest {
            peer_ur_ls: vec![format!("http://{peer_address}")],
            is_learner: false,
        };
        ignore_existing_member(timed(TIMEOUT, cluster.member_add(request)).await)
    }

    /// Adds a witness that has not been started yet.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out.
    pub async fn add_witness(&self, name: &str, peer_address: &str) -> Result<(), Status> {
        let mut witnesses = WitnessesClient::new(self.channel.clone());
        let request = AddWitnessRequest {
            name: name.into(),
            peer_urls: vec![format!("http://{peer_address}")],
        };
        ignore_existing_member(timed(TIMEOUT, witnesses.add(request)).await)
    }

    /// Removes a member.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out.
    pub async fn remove_member(&self, id: u64) -> Result<(), Status> {
        let mut cluster = ClusterClient::new(self.channel.clone());
        let request = MemberRemoveRequest { id };
        match timed(TIMEOUT, cluster.member_remove(request)).await {
            Err(status) if status.message() == "etcdserver: member not found" => Ok(()),
            response => response.map(drop),
        }
    }

    /// Transfers leadership. This replica must be the leader.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out.
    pub async fn move_leader(&self, to: u64) -> Result<(), Status> {
        let mut maintenance = MaintenanceClient::new(self.channel.clone());
        let request = MoveLeaderRequest { target_id: to };
        timed(TIMEOUT, maintenance.move_leader(request)).await.map(drop)
    }

    /// Sets the heartbeat interval and election timeout for the whole cluster.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out.
    pub async fn set_timing(
        &self,
        heartbeat: Duration,
        election: Duration,
    ) -> Result<TimingResponse, Status> {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let mut timing = TimingClient::new(self.channel.clone());
        let request =
            SetTimingRequest { heartbeat_ns: nanos(heartbeat), election_ns: nanos(election) };
        timed(TIMEOUT, timing.set(request)).await
    }
}

fn ignore_existing_member(response: Result<MemberAddResponse, Status>) -> Result<(), Status> {
    match response {
        Err(status) if status.message() == "etcdserver: Peer URLs already exists" => Ok(()),
        response => response.map(drop),
    }
}
