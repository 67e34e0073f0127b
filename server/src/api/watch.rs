//! The Watch service.

use std::sync::Arc;

use littleraft_api::etcdserverpb::WatchRequest;
use littleraft_api::etcdserverpb::watch_server::Watch;
use tonic::{Request, Response, Status, Streaming};

use super::callers::Credentials;
use super::{Api, requires_leader};
use crate::store::EventFilter;
use crate::watch::{Responses, Stream};

/// The Watch service. Its streams outlive the requests that open them.
pub struct Watches(pub Arc<Api>);

#[tonic::async_trait]
impl Watch for Watches {
    type WatchStream = Responses;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Responses>, Status> {
        let needs_leader = requires_leader(request.metadata().as_ref());
        let termination = Box::pin(self.0.terminator.wait(needs_leader));
        let credentials =
            Credentials::from_request(request.metadata().as_ref(), request.extensions());
        let requests = request.into_inner();
        let api = Arc::clone(&self.0);
        let permit = Box::new(move |filter: &EventFilter| api.permit_watch(&credentials, filter));
        let api = Arc::clone(&self.0);
        let header = Box::new(move |revision| api.header(revision));
        let hub = Arc::clone(&self.0.hub);
        Ok(Response::new(Stream::responses(hub, header, termination, permit, requests)))
    }
}
