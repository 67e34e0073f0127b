//! The Lock service.

use std::sync::Arc;

use bytes::Bytes;
use littleraft_api::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use littleraft_api::lock::lock_server::Lock;
use littleraft_api::lock::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tonic::{Request, Response, Status};

use super::Api;
use super::callers::caller;
use super::wait_queue::QueueTicket;
use crate::command::command::Kind;
use crate::status::rejected;
use crate::store::{self, CommandResponse};

/// The Lock service. A client may cancel its request while waiting for a lock.
pub struct Locks(pub Arc<Api>);

#[tonic::async_trait]
impl Lock for Locks {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let caller = caller(&request);
        let LockRequest { name, lease } = request.into_inner();
        let ticket = QueueTicket::enter(&self.0, caller, &name, lease, Bytes::new()).await?;
        ticket.wait(&name).await?;
        let own_key = RangeRequest { key: ticket.key.clone(), ..RangeRequest::default() };
        let (found, revision) = self.0.find_first(own_key).await?;
        // The lease may have expired while the client was waiting.
        if found.is_none() {
            return Err(Status::unknown("mutex: session is expired"));
        }
        let key = ticket.key.clone();
        ticket.keep();
        Ok(Response::new(LockResponse { header: Some(self.0.header(revision)), key }))
    }

    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        let caller = caller(&request);
        let delete =
            DeleteRangeRequest { key: request.into_inner().key, ..DeleteRangeRequest::default() };
        store::check_delete_range(&delete).map_err(rejected)?;
        let delete = Kind::DeleteRange(delete);
        self.0.check_permission(&caller, &delete).await?;
        match self.0.node.propose_for(caller, delete).await? {
            CommandResponse::DeleteRange(response) => Ok(Response::new(UnlockResponse {
                header: self.0.complete_header(response.header),
            })),
            response => unreachable!("unexpected response to a deletion: {response:?}"),
        }
    }
}
