//! The Watch service.

use std::sync::Arc;

use littleraft_api::etcdserverpb::WatchRequest;
use littleraft_api::etcdserverpb::watch_server::Watch;
use tonic::{Request, Response, Status, Streaming};

use super::callers::Credentials;
use super::{Api, requires_leader};
use crate::store::EventFilter;
use crate::watch::{Answers, Stream};

/// The Watch service. Its streams outlive the requests that open them.
pub struct Watches(pub Arc<Api>);

#[tonic::async_trait]
impl Watch for Watches {
    type WatchStream = Answers;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Answers>, Status> {
        let needs_leader = requires_leader(request.metadata().as_ref());
        let ending = Box::pin(self.0.endings.next(needs_leader));
        let credentials = Credentials::of(request.metadata().as_ref(), request.extensions());
        let requests = request.into_inner();
        let api = Arc::clone(&self.0);
        let permit = Box::new(move |wanted: &EventFilter| api.permit_watch(&credentials, wanted));
        let api = Arc::clone(&self.0);
        let header = Box::new(move |revision| api.header(revision));
        let hub = Arc::clone(&self.0.hub);
        Ok(Response::new(Stream::answers(
            hub, header, ending, permit, requests,
        )))
    }
}
