//! The HTTP endpoints.

mod files;
mod guard;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{OriginalUri, State};
use axum::http::StatusCode;
use axum::response::sse::{Event, Sse};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures_util::StreamExt;
use serde::Serialize;
use tokio::sync::Semaphore;

pub use self::guard::guard;

use super::merge::{Merge, Merger};
use super::recorder::Recorder;

/// The limit of open streams per endpoint. Each stream begins with megabytes of history.
const STREAMS_MAX: usize = 64;

/// Selects whether the front end shows the demo's buttons.
#[derive(Clone, Serialize)]
#[serde(tag = "mode", rename_all = "kebab-case")]
pub enum Mode {
    Watch,
    Demo { url: String, max_replicas: usize },
}

struct Shared {
    own: Option<Recorder>,
    merger: Merger,
    mode: Mode,
    /// Keeps the demo's merge task running without a browser.
    _demo_merge: Option<Arc<Merge>>,
    browsers: Arc<Semaphore>,
    peers: Arc<Semaphore>,
}

pub fn routes(own: Option<Recorder>, merger: Merger, mode: Mode) -> Router {
    let shared = Shared {
        _demo_merge: matches!(mode, Mode::Demo { .. }).then(|| merger.get_or_start()),
        browsers: Arc::new(Semaphore::new(STREAMS_MAX)),
        peers: Arc::new(Semaphore::new(STREAMS_MAX)),
        own,
        merger,
        mode,
    };
    Router::new()
        .route("/", get(index))
        .route("/about", get(about))
        .route("/frames", get(frames))
        .route("/reports", get(reports))
        .with_state(Arc::new(shared))
        .merge(files::routes())
}

/// Serves the front end. Its links are relative, so a router that is nested at a path without a
/// trailing slash redirects into that directory.
async fn index(OriginalUri(uri): OriginalUri) -> Response {
    match uri.path().rsplit('/').next() {
        None | Some("") => Html(files::INDEX).into_response(),
        Some(directory) => {
            Redirect::temporary(&format!("./{directory}/index.html")).into_response()
        }
    }
}

/// Returns the configuration that the front end loads at startup.
async fn about(State(shared): State<Arc<Shared>>) -> Json<Mode> {
    Json(shared.mode.clone())
}

/// Streams the state of the cluster to a browser, as server-sent events.
async fn frames(State(shared): State<Arc<Shared>>) -> Response {
    respond_with_permit(&shared.browsers, async {
        let frames = shared.merger.get_or_start().frames().await;
        let events = frames.map(|frame| {
            let event = Event::default().json_data(frame);
            Ok::<_, !>(event.expect("frame should serialize to JSON"))
        });
        Sse::new(events).into_response()
    })
    .await
}

/// Streams the state of this replica to the dashboard of another member.
async fn reports(State(shared): State<Arc<Shared>>) -> Response {
    match &shared.own {
        Some(own) => {
            respond_with_permit(&shared.peers, async { own.reports().into_response() }).await
        }
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Holds one of `permits` until the body of the response is dropped.
async fn respond_with_permit(
    permits: &Arc<Semaphore>,
    response: impl Future<Output = Response>,
) -> Response {
    let Ok(permit) = Arc::clone(permits).try_acquire_owned() else {
        let text = format!("too many open dashboards (limit: {STREAMS_MAX})\n");
        return (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
    };
    response.await.map(|body| {
        Body::from_stream(body.into_data_stream().inspect(move |_| {
            let _permit = &permit;
        }))
    })
}
