//! A whole database as a plain SQLite file, while everything runs.

use std::io;
use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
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
use crate::files::header;
use crate::files::pages::{LOCK_PAGE, PAGE_BYTES, Page};
use crate::files::view::View;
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
    Extension(database): Extension<Arc<Database>>,
) -> Result<impl IntoResponse, Failure> {
    let thread = database.traffic.wait_for_thread().await;
    let view = spawn_blocking(move || database.open().and_then(View::open)).await??;
    // With the length, nobody takes an answer that ends early for the whole file. That of a damaged one does.
    let length = u64::from(view.count) * PAGE_BYTES as u64;
    let headers = [
        (CONTENT_TYPE, "application/vnd.sqlite3".to_owned()),
        (CONTENT_LENGTH, length.to_string()),
    ];
    let body = written_by(move |out| {
        let (_thread, mut pages) = (thread, view.pages());
        pages.try_for_each(|page| out.write_all(&plain(page.map_err(io::Error::other)?)))
    });
    Ok((headers, body))
}

/// Returns the bytes that a plain file has for this page.
pub fn plain(page: Page) -> Bytes {
    let mut content = page.content.to_vec();
    if page.number == 1 {
        header::for_backup(&mut content);
    }
    if page.number == LOCK_PAGE + 1 {
        // Replicas leave out the page before this one, but it has its place in a file.
        content.splice(..0, [0; PAGE_BYTES]);
    }
    content.into()
}

/// Replaces a database by a file.
pub async fn load(
    State(site): State<Arc<Site>>,
    Extension(database): Extension<Arc<Database>>,
    body: Body,
) -> Result<StatusCode, Failure> {
    let permit = Arc::clone(&database.traffic.upload).try_acquire_owned();
    let permit = permit.map_err(|_| Failure::busy("another file is being uploaded"))?;
    let directory = site.service.state.databases.directory();
    let file = create_unfinished(directory)?;
    let limit = site.service.record(&database)?.settings.bytes_max;
    receive(body, &file, || {
        Ok(limit
            .unwrap_or(u64::MAX)
            .min(free_bytes(directory)? / COPIES))
    })
    .await?;
    // This future is dropped when the client hangs up. The thread notices that `call` is gone.
    let call = Arc::new(());
    let caller = Arc::downgrade(&call);
    let replaced = spawn_blocking(move || {
        let _permit = permit;
        upload::replace(&site.service, &database, file, caller)
    });
    replaced.await?.map(|()| StatusCode::NO_CONTENT)
}

/// Writes a body to a file. The room for it is asked again and again, because other uploads take some.
///
/// # Errors
/// If the body is too long or stalls, and those of the disk.
pub async fn receive(
    body: Body,
    file: &NamedTempFile,
    bytes_max: impl Fn() -> io::Result<u64>,
) -> Result<(), Failure> {
    let (mut out, mut length) = (File::from_std(file.reopen()?), 0);
    let mut body = body.into_data_stream();
    let stalled = |_| Failure::invalid("the rest of the file hasn't come");
    while let Some(bytes) = timeout(SILENCE, body.next()).await.map_err(stalled)? {
        let bytes = bytes.map_err(io::Error::other)?;
        length += bytes.len() as u64;
        let bytes_max = bytes_max()?;
        if length > bytes_max {
            let text = format!(
                "there is room for a file of {bytes_max} bytes: the database may have a limit, and an upload needs {COPIES} times its size \
                 on the disk for a while"
            );
            return Err(Failure::new("SQLITE_FULL", text));
        }
        out.write_all(&bytes).await?;
    }
    Ok(out.flush().await?)
}
