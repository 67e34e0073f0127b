//! The Views service, which streams this member's state to dashboards. It is an extension of the
//! etcd API.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt, future, stream};
use littleraft_api::group::views_server;
use littleraft_api::group::{View, WatchViewsRequest};
use littleraft_dashboard::frame::Frame;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use crate::command::Auth;
use crate::status::too_many_requests;
use crate::store::Reader;
use crate::views::Views;

/// The maximum number of concurrent streams. Each stream begins by sending megabytes of history.
const STREAMS_MAX: usize = 64;

/// The Views service.
pub struct ViewsService {
    /// The source of the frames.
    views: Arc<Views>,
    /// The store, for checking the auth state. `None` on a witness.
    reader: Option<Reader>,
    streams: Arc<Semaphore>,
}

impl ViewsService {
    /// Creates the service. A witness has no `reader`.
    pub fn new(views: &Arc<Views>, reader: Option<Reader>) -> Self {
        Self {
            views: Arc::clone(views),
            reader,
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        }
    }
}

#[tonic::async_trait]
impl views_server::Views for ViewsService {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<View, Status>> + Send>>;

    async fn watch(
        &self,
        _request: Request<WatchViewsRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let place = Arc::clone(&self.streams).try_acquire_owned();
        let place = place.map_err(|_| too_many_requests())?;
        let start = self.views.start;
        let (past, now) = self.views.watch();
        let now = now.map(|frame| vec![frame]);
        let views = stream::iter([past]).chain(now);
        let views = views.map(move |frames| {
            let _ = &place;
            view(&frames, start)
        });
        Ok(Response::new(match self.reader.clone() {
            Some(reader) => {
                let initial_version = AuthVersion::of(&reader.auth());
                Box::pin(until_auth_changes(views, reader, initial_version))
            }
            None => Box::pin(views),
        }))
    }
}

/// A version of the auth state, used to detect changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthVersion(bool, u64);

impl AuthVersion {
    /// Returns the current version.
    pub fn of(auth: &Auth) -> Self {
        Self(auth.enabled, auth.revision)
    }
}

/// Ends a stream when the auth state differs from `initial_version`. Clients that are still authorized can
/// then reconnect.
pub fn until_auth_changes<S: Stream>(
    stream: S,
    reader: Reader,
    initial_version: AuthVersion,
) -> impl Stream<Item = S::Item> + use<S> {
    stream.take_while(move |_| future::ready(AuthVersion::of(&reader.auth()) == initial_version))
}

fn view(frames: &[Arc<Frame>], start: u64) -> Result<View, Status> {
    let frames = frames.iter().map(serde_json::to_string);
    let frames = frames.collect::<Result<_, _>>();
    let frames = frames.map_err(|error| Status::internal(error.to_string()))?;
    Ok(View { frames, start })
}
