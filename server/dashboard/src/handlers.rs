//! HTTP handlers for the dashboard.

use std::convert::Infallible;
use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures_util::{Stream, StreamExt};
use rust_embed::{EmbeddedFile, RustEmbed};
use serde::Serialize;

use crate::frame::{Recording, Text};

/// The content security policy. It allows only same-origin resources and forbids framing, so that
/// text from a log cannot be executed as a script.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

#[derive(RustEmbed)]
#[folder = "web"]
struct Web;

/// The configuration that the dashboard loads at startup.
#[derive(Clone, Debug, Serialize)]
pub struct About {
    /// The mode of the dashboard.
    pub mode: Mode,
    /// The client addresses of the servers.
    pub endpoints: Vec<String>,
    /// The maximum number of replicas.
    pub max_replicas: usize,
}

/// The mode of the dashboard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Displays a live cluster.
    Watch,
    /// Displays a live cluster and allows actions on it.
    Demo,
}

#[derive(Serialize)]
struct AboutResponse {
    #[serde(flatten)]
    about: About,
    recordings: Vec<RecordingEntry>,
}

/// A recording that is bundled with the dashboard.
#[derive(Serialize)]
struct RecordingEntry {
    file: String,
    title: Text,
}

/// Returns a router that serves the dashboard's static files and configuration.
pub fn files(about: About) -> Router {
    let whole = AboutResponse {
        about,
        recordings: recordings(),
    };
    let whole = serde_json::to_value(whole).expect("value should serialize to JSON");
    Router::new()
        .route("/", get(|| async { file("index.html") }))
        .route("/about", get(move || async move { Json(whole) }))
        .route(
            "/{*name}",
            get(|Path(name): Path<String>| async move { file(&name) }),
        )
        .layer(map_response(guarded))
}

/// Returns a response that streams `values` as server-sent events.
pub fn events<T: Serialize>(values: impl Stream<Item = T> + Send + 'static) -> Response {
    let event = |value: T| {
        let event = Event::default().json_data(value);
        Ok::<_, Infallible>(event.expect("value should serialize to JSON"))
    };
    let sent = Sse::new(values.map(event)).keep_alive(KeepAlive::default());
    sent.into_response()
}

/// Restricts a router to requests whose `Host` and `Origin` headers match the local address `own`,
/// which prevents DNS rebinding and cross-origin requests.
pub fn same_origin_only(answers: Router, own: SocketAddr) -> Router {
    answers.layer(from_fn_with_state(own, reject_cross_origin))
}

async fn reject_cross_origin(
    State(own): State<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    if is_same_origin(own, request.headers()) {
        next.run(request).await
    } else {
        (
            StatusCode::FORBIDDEN,
            "requests from other hosts or origins are not allowed\n",
        )
            .into_response()
    }
}

fn is_same_origin(own: SocketAddr, headers: &HeaderMap) -> bool {
    let given = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let is_same_origin =
        |host: &str| host == own.to_string() || host == format!("localhost:{}", own.port());
    let origin = given(header::ORIGIN);
    given(header::HOST).is_some_and(is_same_origin)
        && origin.is_none_or(|url| url.strip_prefix("http://").is_some_and(is_same_origin))
}

fn recordings() -> Vec<RecordingEntry> {
    let files = Web::iter().filter_map(|path| {
        let file = path.strip_prefix("recordings/")?.to_owned();
        let recording = serde_json::from_slice::<Recording>(&Web::get(&path)?.data);
        let title = recording.expect("bundled recording should be valid").title;
        Some(RecordingEntry { file, title })
    });
    files.collect()
}

fn file(name: &str) -> Response {
    let Some(EmbeddedFile { data, .. }) = Web::get(name) else {
        return (StatusCode::NOT_FOUND, "not found\n").into_response();
    };
    let kind = match name.rsplit_once('.').map(|(_, ending)| ending) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("json") => "application/json",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    (
        [(header::CONTENT_TYPE, kind)],
        Body::from(data.into_owned()),
    )
        .into_response()
}

async fn guarded(mut response: Response) -> Response {
    let set = |headers: &mut HeaderMap, name: HeaderName, value| {
        headers.insert(name, HeaderValue::from_static(value));
    };
    let headers = response.headers_mut();
    set(headers, header::CONTENT_SECURITY_POLICY, POLICY);
    set(headers, header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(headers, header::CACHE_CONTROL, "no-cache");
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_hosts_and_origins_are_rejected() {
        let own = SocketAddr::from(([127, 0, 0, 1], 8080));
        let asks = |host, origin: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, HeaderValue::from_static(host));
            headers.extend(origin.map(|url| (header::ORIGIN, HeaderValue::from_static(url))));
            is_same_origin(own, &headers)
        };
        assert!(asks("127.0.0.1:8080", None));
        assert!(asks("localhost:8080", Some("http://localhost:8080")));
        assert!(!asks("evil.example:8080", None));
        assert!(!asks("127.0.0.1:8080", Some("http://evil.example")));
    }

    #[test]
    fn bundled_recordings_are_valid_and_small() {
        for path in Web::iter().filter(|path| path.starts_with("recordings/")) {
            let file = Web::get(&path).expect("listed file should exist");
            assert!(file.data.len() < 200_000, "{path} is too large");
            let recording = serde_json::from_slice::<Recording>(&file.data);
            let recording = recording.unwrap_or_else(|error| panic!("{path}: {error}"));
            assert!(!recording.frames.is_empty(), "{path} has no frames");
        }
    }
}
