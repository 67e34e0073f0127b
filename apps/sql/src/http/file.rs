//! A whole database as a plain SQLite file, while everything runs.

use std::io;
use std::path::Path;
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
use crate::files::directory::{create_unfinished, free_bytes};
use crate::files::pages::PAGE_BYTES;
use crate::files::view::View;
use crate::http::access::has_operator_token;
use crate::http::pipes::{SILENCE, written_by};
use crate::http::{Site, upload};

/// An upload is on the disk so many times for a while: as it came, in the log, staged, in SQLite's log, and in the database.
const COPIES: u64 = 5;

/// Lets this replica apply all that was committed before a call. So it knows the newest tokens and data.
pub async fn catch_up(
    State(site): State<Arc<Site>>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    site.service.barrier().await?;
    Ok(next.run(request).await)
}

/// Sends a database as it is now.
pub async fn save(
    State(site): State<Arc<Site>>,
    Extension(database): Extension<Arc<Database>>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Failure> {
    let is_operator = has_operator_token(&site, &headers);
    let permit = database.traffic.start_backup(is_operator)?;
    let view = spawn_blocking(move || database.open().and_then(View::open)).await??;
    // With the length, nobody takes an answer that ends early for the whole file. That of a damaged one does.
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

/// Replaces a database by a file.
pub async fn load(
    State(site): State<Arc<Site>>,
    Extension(database): Extension<Arc<Database>>,
    body: Body,
) -> Result<StatusCode, Failure> {
    let permit = Arc::clone(&database.traffic.upload).try_acquire_owned();
    let permit = permit.map_err(|_| Failure::busy("another file is being uploaded"))?;
    let state = site.service.state();
    let directory = state.databases.directory();
    let file = create_unfinished(directory)?;
    let limit = site.service.record(&database)?.settings.bytes_max;
    receive(body, &file, |length| check_room(length, limit, directory)).await?;
    // This future is dropped when the client hangs up. The thread notices that `call` is gone.
    let call = Arc::new(());
    let caller = Arc::downgrade(&call);
    let replaced = spawn_blocking(move || {
        let _permit = permit;
        upload::replace(&site.service, &database, file, caller)
    });
    replaced.await?.map(|()| StatusCode::NO_CONTENT)
}

/// The disk is asked for each part, because other uploads take room, too.
pub fn check_room(length: u64, limit: Option<u64>, directory: &Path) -> Result<(), Failure> {
    let text = match limit {
        Some(limit) if length > limit => {
            format!("the file is larger than this database's max_db_size of {limit} bytes")
        }
        _ if length > free_bytes(directory)? / COPIES => {
            format!("the disk is too small: an upload needs {COPIES} times its size for a while")
        }
        _ => return Ok(()),
    };
    Err(Failure::new("SQLITE_FULL", text))
}

/// Writes a body to a file, for as long as `check` accepts its length.
///
/// # Errors
/// If the body is too long or stalls, and those of the disk.
pub async fn receive(
    body: Body,
    file: &NamedTempFile,
    check: impl Fn(u64) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut out, mut length) = (File::from_std(file.reopen()?), 0);
    let mut body = body.into_data_stream();
    let stalled = |_| Failure::invalid("the rest of the file hasn't come");
    while let Some(bytes) = timeout(SILENCE, body.next()).await.map_err(stalled)? {
        let bytes = bytes.map_err(io::Error::other)?;
        length += bytes.len() as u64;
        if let Err(failure) = check(length) {
            // Most clients read no answer until they have sent everything.
            drop(
                timeout(SILENCE, async {
                    while let Some(Ok(_)) = body.next().await {}
                })
                .await,
            );
            return Err(failure);
        }
        out.write_all(&bytes).await?;
    }
    Ok(out.flush().await?)
}
