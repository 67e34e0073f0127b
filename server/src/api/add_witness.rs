//! The Witnesses service, which adds vote-only members. It is an extension of the etcd API.

use littleraft_api::etcdserverpb::MemberAddResponse;
use littleraft_api::group::AddWitnessRequest;
use littleraft_api::group::witnesses_server::Witnesses;
use tonic::{Request, Response, Status};

use super::Api;
use super::cluster::NewMemberRole;
use crate::status;

#[tonic::async_trait]
impl Witnesses for Api {
    async fn add(
        &self,
        request: Request<AddWitnessRequest>,
    ) -> Result<Response<MemberAddResponse>, Status> {
        let AddWitnessRequest { name, peer_urls } = request.into_inner();
        if name.is_empty() {
            return Err(status::unnamed_witness());
        }
        let added = self.add_member(&peer_urls, NewMemberRole::Witness(name)).await?;
        Ok(Response::new(added))
    }
}
