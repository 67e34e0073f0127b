//! The Priorities service, which selects the preferred leaders. It is an extension of the etcd API.

use littleraft::membership::MemberChange;
use littleraft_api::etcdserverpb::MemberUpdateResponse;
use littleraft_api::group::SetPriorityRequest;
use littleraft_api::group::priorities_server::Priorities;
use tonic::{Request, Response, Status};

use super::Api;

#[tonic::async_trait]
impl Priorities for Api {
    async fn set(
        &self,
        request: Request<SetPriorityRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        let SetPriorityRequest { id, priority } = request.into_inner();
        let change = MemberChange::new().set_priority(id, priority);
        self.node.change_members(change).await?;
        Ok(Response::new(MemberUpdateResponse {
            header: self.membership_header(),
            members: self.members(),
        }))
    }
}
