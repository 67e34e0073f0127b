//! Online download and upload of a database as a plain SQLite file.

use std::io;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use tempfile::NamedTempFile;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::failure::Failure;
use crate::files::database::Database;
use crate::files::directory::create_temp_file;
use crate::files::pages::PAGE_BYTES;
use crate::files::view::View;
use crate::http::access::has_operator_token;
use crate::http::api::Api;
use crate::http::pipes::{STALL_TIMEOUT, written_by};
use crate::http::upload;
use crate::statements::replacement::check_room;

/// Middleware that waits for a read barrier, so that the request sees the latest tokens and data.
pub async fn catch_up(
    State(api): State<Arc<Api>>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    api.service.barrier().await?;
    Ok(next.run(request).await)
}

/// Sends the current state of a database.
pub async fn save(
    State(api): State<Arc<Api>>,
    Extension(database): Extension<Arc<Database>>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Failure> {
    let is_operator = has_operator_token(&api, &headers);
    let permit = database.queues.start_backup(is_operator)?;
    let view = spawn_blocking(move || database.open().and_then(View::open)).await??;
    // If the database turns out to be corrupt during the download, the response is truncated.
    // `Content-Length` lets clients detect the truncation.
    let length = u64::from(view.count) * PAGE_BYTES as u64;
    let headers = [
        (CONTENT_TYPE, "application/vnd.sqlite3".to_owned()),
        (CONTENT_LENGTH, length.to_string()),
    ];
    let body = written_by(move |out| {
        let _permit = permit;
        view.write_plain(out)
    });
    Ok((headers, body))
}

/// Replaces a database with an uploaded file.
pub async fn load(
    State(api): State<Arc<Api>>,
    Extension(database): Extension<Arc<Database>>,
    body: Body,
) -> Result<StatusCode, Failure> {
    let permit = Arc::clone(&database.queues.upload).try_acquire_owned();
    let permit = permit.map_err(|_| Failure::busy("another upload is in progress"))?;
    let state = api.service.state();
    let directory = state.databases.directory();
    let file = create_temp_file(directory)?;
    let limit = api.service.record(&database)?.settings.max_bytes;
    receive(body, &file, |length| check_room(length, limit, directory)).await?;
    // If the client disconnects, this future is dropped. The blocking thread detects the disconnect
    // through a weak reference to `connected`.
    let connected = Arc::new(());
    let caller = Arc::downgrade(&connected);
    let replaced = spawn_blocking(move || {
        let _permit = permit;
        upload::replace(&api.service, &database, file, caller)
    });
    replaced.await?.map(|()| StatusCode::NO_CONTENT)
}

/// Writes a request body to a file, and stops if `check` rejects the number of bytes received so
/// far.
///
/// # Errors
/// Returns an error if the body is too large or stalls, or an I/O operation fails.
pub async fn receive(
    body: Body,
    file: &NamedTempFile,
    check: impl Fn(u64) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut out = File::from_std(file.reopen()?);
    let mut length = 0;
    let mut body = body.into_data_stream();
    let stalled = |_| Failure::invalid("timed out reading the uploaded file");
    while let Some(bytes) = timeout(STALL_TIMEOUT, body.next()).await.map_err(stalled)? {
        let bytes = bytes.map_err(io::Error::other)?;
        length += bytes.len() as u64;
        if let Err(failure) = check(length) {
            // Drain the body before returning the error, because most clients read the response
            // only after they have sent the whole request.
            let drain = async { while let Some(Ok(_)) = body.next().await {} };
            let _ = timeout(STALL_TIMEOUT, drain).await;
            return Err(failure);
        }
        out.write_all(&bytes).await?;
    }
    Ok(out.flush().await?)
}
