//! The Hrana endpoints, which execute statements.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::codes;
use crate::failure::Failure;
use crate::files::database::Database;
use crate::http::api::Api;
use crate::statements::hrana::Statements;
use crate::statements::request::{ClientRequest, ExecutionPath, Origin, RequestBody};
use crate::statements::session::{Freshness, Session};
use crate::statements::writer;

/// The time after which a running read releases its reader permit, so that slow reads do not block
/// other reads.
const SLOW_READ_THRESHOLD: Duration = Duration::from_millis(10);
/// The timeout for a request that waits for a repair. Small databases are repaired within it.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which such a request is retried.
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Executes a pipeline. A request without an [`Origin`] is a stale read.
pub async fn pipeline(
    State(api): State<Arc<Api>>,
    Extension(database): Extension<Arc<Database>>,
    origin: Option<Extension<Origin>>,
    body: Bytes,
) -> Result<Response, Failure> {
    let body = RequestBody::Pipeline(parse(&body)?);
    execute(&api, &database, origin.map(|extension| extension.0), body).await
}

/// Executes a batch and returns its results as JSON lines.
pub async fn cursor(
    State(api): State<Arc<Api>>,
    Extension(database): Extension<Arc<Database>>,
    origin: Option<Extension<Origin>>,
    body: Bytes,
) -> Result<Response, Failure> {
    let body = RequestBody::Cursor(parse(&body)?);
    execute(&api, &database, origin.map(|extension| extension.0), body).await
}

/// Parses a JSON request body.
///
/// # Errors
/// Returns an error if the body is not valid JSON for `T`.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    let unreadable = |error| Failure::invalid(format!("invalid request body: {error}"));
    // `libsql_hrana` borrows base64 strings from the input, which fails if they contain escapes.
    let retry = |error| {
        if body.contains(&b'\\') {
            serde_json::from_slice(&unescape_base64(body))
        } else {
            Err(error)
        }
    };
    serde_json::from_slice(body)
        .or_else(retry)
        .map_err(unreadable)
}

/// Returns equivalent JSON in which no character of the base64 alphabet is escaped.
fn unescape_base64(mut json: &[u8]) -> Vec<u8> {
    let decode = |hex: [u8; 2]| {
        let byte = u8::from_str_radix(str::from_utf8(&hex).ok()?, 16).ok()?;
        (byte.is_ascii_alphanumeric() || b"+/=".contains(&byte)).then_some(byte)
    };
    let mut plain = Vec::with_capacity(json.len());
    loop {
        let (byte, length) = match *json {
            [] => return plain,
            [b'\\', b'/', ..] => (Some(b'/'), 2),
            [b'\\', b'u', b'0', b'0', high, low, ..] => (decode([high, low]), 6),
            [b'\\', _, ..] => (None, 2),
            _ => (None, 1),
        };
        match byte {
            Some(byte) => plain.push(byte),
            None => plain.extend_from_slice(&json[..length]),
        }
        json = &json[length..];
    }
}

/// Returns a successful JSON response.
pub fn json(body: Bytes) -> Response {
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

async fn execute(
    api: &Arc<Api>,
    database: &Arc<Database>,
    origin: Option<Origin>,
    body: RequestBody,
) -> Result<Response, Failure> {
    // If the client disconnects, this future is dropped. A thread that is still executing the
    // request detects the disconnect through a weak reference to `waiting`.
    let waiting = Arc::new(());
    let request = Arc::new(ClientRequest {
        body,
        caller: Arc::downgrade(&waiting),
        origin: origin.unwrap_or_default(),
    });
    let started_at = Instant::now();
    loop {
        match attempt(api, database, &request, origin.is_none()).await {
            Err(failure)
                if failure.code == codes::DATABASE_CORRUPT
                    && started_at.elapsed() < REPAIR_TIMEOUT =>
            {
                sleep(REPAIR_POLL_INTERVAL).await;
            }
            outcome => return outcome.map(json),
        }
    }
}

async fn attempt(
    api: &Arc<Api>,
    database: &Arc<Database>,
    request: &Arc<ClientRequest>,
    is_stale: bool,
) -> Result<Bytes, Failure> {
    let execution_path = request.body.execution_path();
    // If the disk is full, the request runs in a session instead, which executes deletions and
    // rejects all other writes.
    if execution_path == ExecutionPath::Writer
        && !is_stale
        && api.service.disk.admit().is_ok()
        && let Some(response) = writer::write(&api.service, database, Arc::clone(request)).await?
    {
        return Ok(response);
    }
    // A request that continues a stream uses that stream's consistency setting.
    if !is_stale && request.body.baton().is_none() {
        api.service.barrier().await?;
    }
    let freshness = if is_stale {
        Freshness::Stale
    } else {
        Freshness::CaughtUp
    };
    let reader = match execution_path {
        ExecutionPath::Reader => database.queues.readers.acquire().await.ok(),
        _ => None,
    };
    // A request that continues a stream must not queue behind requests that are waiting for that
    // stream's transaction to end.
    let thread = match request.body.baton() {
        None => Some(database.queues.wait_for_thread().await),
        Some(_) => None,
    };
    let api = Arc::clone(api);
    let database = Arc::clone(database);
    let request = Arc::clone(request);
    let mut running = spawn_blocking(move || {
        let _thread = thread;
        in_session(&api, database, &request, freshness)
    });
    if let Ok(result) = timeout(SLOW_READ_THRESHOLD, &mut running).await {
        return result?;
    }
    drop(reader);
    running.await?
}

fn in_session(
    api: &Api,
    database: Arc<Database>,
    request: &ClientRequest,
    freshness: Freshness,
) -> Result<Bytes, Failure> {
    let mut session = match request.body.baton() {
        Some(baton) => api.streams.take(baton, database.id),
        None => Session::new(Arc::clone(&api.service), database, freshness),
    }?;
    session.begin_request(request.caller.clone(), request.origin)?;
    let results = request.body.dispatch(&mut session);
    let session = (!session.stream().is_closed).then_some(session);
    Ok(results.into_bytes(session.and_then(|open| api.streams.put(open))))
}
