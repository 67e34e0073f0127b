//! The Views service, which streams this member's state to the dashboards of other members. It is
//! an extension of the etcd API.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt, future};
use littleraft_api::group::views_server;
use littleraft_api::group::{View, WatchViewsRequest};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::Api;
use crate::status::too_many_requests;
use crate::store::AuthVersion;

/// The maximum number of concurrent streams. Each stream begins by sending megabytes of history.
const STREAMS_MAX: usize = 64;

/// The Views service.
pub struct ViewsService {
    api: Arc<Api>,
    streams: Arc<Semaphore>,
}

impl ViewsService {
    /// Creates the service.
    pub fn new(api: Arc<Api>) -> Self {
        let streams = Arc::new(Semaphore::new(STREAMS_MAX));
        Self { api, streams }
    }
}

#[tonic::async_trait]
impl views_server::Views for ViewsService {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<View, Status>> + Send>>;

    async fn watch(
        &self,
        _request: Request<WatchViewsRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let permit = Arc::clone(&self.streams).try_acquire_owned();
        let permit = permit.map_err(|_| too_many_requests())?;
        let reports = self.api.recorder.reports().into_data_stream();
        let views = reports.map(move |data| {
            let _permit = &permit;
            let data = data.map_err(|error| Status::internal(error.to_string()))?;
            Ok(View { data })
        });
        let version = AuthVersion::of(&self.api.reader.auth());
        let views = while_authorized(views, &self.api, version);
        Ok(Response::new(Box::pin(views)))
    }
}

/// Ends a stream when the server stops, or the auth state differs from `version`. Clients that are
/// still authorized can then reconnect.
pub fn while_authorized<S: Stream>(
    stream: S,
    api: &Api,
    version: AuthVersion,
) -> impl Stream<Item = S::Item> + use<S> {
    let reader = api.reader.clone();
    stream
        .take_while(move |_| future::ready(AuthVersion::of(&reader.auth()) == version))
        .take_until(Box::pin(api.terminator.wait(false)))
}
