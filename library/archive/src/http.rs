//! An HTTP client that reports progress and transient failures to the current [`Attempt`].
//!
//! The default client of `object_store` can only limit the total duration of an upload.

use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use http::StatusCode;
use http_body_util::BodyExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};

use crate::request::Attempt;

/// The number of bytes after which an upload reports progress.
const CHUNK_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Connector;

#[derive(Debug)]
struct Client {
    inner: reqwest::Client,
    /// Whether the server has ever responded. Before the first response, a connection failure
    /// suggests that the endpoint is wrong.
    has_responded: AtomicBool,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let inner = build(options).map_err(|error| object_store::Error::Generic {
            store: "HTTP client",
            source: error.into(),
        })?;
        let has_responded = AtomicBool::new(false);
        Ok(HttpClient::new(Client {
            inner,
            has_responded,
        }))
    }
}

fn build(options: &ClientOptions) -> reqwest::Result<reqwest::Client> {
    // If the application has already installed a provider, that one is used.
    #[expect(
        deprecated,
        reason = "the project uses `ring` as its only crypto provider"
    )]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let option = |key| options.get_config_value(&key).unwrap_or_default();
    let is_set = |key| ["1", "true", "on", "yes", "y"].contains(&&*option(key).to_lowercase());
    let mut builder = reqwest::Client::builder()
        .user_agent(concat!("little-raft/", env!("CARGO_PKG_VERSION")))
        .http1_only()
        // Some credentials are in headers that `reqwest` would forward to another host.
        .redirect(reqwest::redirect::Policy::none())
        .https_only(!is_set(ClientConfigKey::AllowHttp))
        .danger_accept_invalid_certs(is_set(ClientConfigKey::AllowInvalidCertificates));
    if let Ok(timeout) = humantime::parse_duration(&option(ClientConfigKey::ConnectTimeout)) {
        builder = builder.connect_timeout(timeout);
    }
    builder.build()
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let attempt = Attempt::current();
        let (head, body) = request.into_parts();
        let request = self.inner.request(head.method, head.uri.to_string());
        let sent = request.headers(head.headers).body(upload(body)).send();
        let response = sent.await.map_err(|error| {
            let has_responded = self.has_responded.load(Ordering::Relaxed);
            attempt.set_transient(error.is_request() && (has_responded || !error.is_connect()));
            convert(error)
        })?;
        self.has_responded.store(true, Ordering::Relaxed);
        attempt.set_transient(is_transient(response.status()));
        Ok(http::Response::from(response).map(download))
    }
}

fn upload(body: HttpRequestBody) -> reqwest::Body {
    // Only object uploads have a large body, and no other request has a `Content-Length` header.
    if let Some(bytes) = body.as_bytes() {
        return bytes.clone().into();
    }
    let attempt = Attempt::current();
    let chunks = body.into_data_stream().map_ok(|bytes| {
        let starts = (0..bytes.len()).step_by(CHUNK_BYTES);
        let chunk = move |at| bytes.slice(at..bytes.len().min(at + CHUNK_BYTES));
        stream::iter(starts.map(chunk).map(Ok::<Bytes, HttpError>))
    });
    let mut sent = 0;
    reqwest::Body::wrap_stream(chunks.try_flatten().inspect_ok(move |chunk| {
        sent += chunk.len();
        attempt.progress(sent);
    }))
}

fn download(body: reqwest::Body) -> HttpResponseBody {
    let (receiving, failing) = (Attempt::current(), Attempt::current());
    let body = body.map_frame(move |frame| {
        receiving.progress(0);
        frame
    });
    HttpResponseBody::new(body.map_err(move |error| {
        failing.set_transient(true);
        convert(error)
    }))
}

fn is_transient(status: StatusCode) -> bool {
    match status {
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => true,
        StatusCode::NOT_IMPLEMENTED => false,
        _ => status.is_server_error(),
    }
}

fn convert(error: reqwest::Error) -> HttpError {
    // Use the `Request` error kind, which `object_store` retries immediately, so that a stale
    // pooled connection does not fail the request.
    let kind = if error.is_request() {
        HttpErrorKind::Request
    } else {
        HttpErrorKind::Unknown
    };
    HttpError::new(kind, error.without_url())
}
