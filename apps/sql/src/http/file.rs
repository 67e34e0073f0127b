//! The whole database as a plain SQLite file, while everything runs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use tempfile::NamedTempFile;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::failure::Failure;
use crate::files::directory::create_upload;
use crate::files::header;
use crate::files::pages::{LOCK_PAGE, PAGE_BYTES, Page, PagesError};
use crate::files::view::View;
use crate::http::upload;
use crate::http::{Site, refuse};

/// Time after which a transfer ends if its client sends or reads nothing.
const SILENCE: Duration = Duration::from_secs(60);
/// The number of pages that go out at once.
const PAGES: usize = 64;
/// An upload is on the disk so many times for a while: as it came, in the log, staged, in SQLite's log, and in the database.
const COPIES: u64 = 5;

/// Sends the database as it is now.
pub async fn save(State(site): State<Site>) -> Response {
    let opened = spawn_blocking(move || {
        site.service.catch_up()?;
        Ok::<_, Failure>(View::open(&site.service.directory)?)
    });
    let view = match opened.await {
        Ok(Ok(view)) => view,
        Ok(Err(failure)) => return refuse(StatusCode::SERVICE_UNAVAILABLE, failure),
        Err(error) => return refuse(StatusCode::INTERNAL_SERVER_ERROR, Failure::unknown(error)),
    };
    // With the length, nobody takes an answer that ends early for the whole file.
    let length = u64::from(view.count) * PAGE_BYTES as u64;
    let headers = [
        (CONTENT_TYPE, "application/vnd.sqlite3".to_owned()),
        (CONTENT_LENGTH, length.to_string()),
    ];
    let (sender, pages) = mpsc::channel(PAGES);
    spawn_blocking(move || send(&view, &sender));
    let body = stream::unfold(pages, async |mut pages| Some((pages.recv().await?, pages)));
    (headers, Body::from_stream(body)).into_response()
}

/// SQLite's log grows for as long as a view is open. So a client that doesn't read loses its view.
fn send(view: &View, sender: &mpsc::Sender<Result<Bytes, PagesError>>) {
    for page in view.pages() {
        let sent = sender.send_timeout(page.map(plain), SILENCE);
        if Handle::current().block_on(sent).is_err() {
            return;
        }
    }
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

/// Replaces the database by a file.
pub async fn load(State(site): State<Site>, body: Body) -> Response {
    let Ok(permit) = site.upload.clone().try_acquire_owned() else {
        let failure = Failure::busy("another file is being uploaded");
        return refuse(StatusCode::SERVICE_UNAVAILABLE, failure);
    };
    let loaded = async {
        let file = create_upload(&site.service.directory)?;
        let disk = rustix::fs::fstatvfs(&file).map_err(io::Error::from)?;
        receive(body, &file, disk.f_bavail * disk.f_frsize / COPIES).await?;
        // This future is dropped when the client hangs up. The thread notices that `call` is gone.
        let call = Arc::new(());
        let caller = Arc::downgrade(&call);
        let replaced = spawn_blocking(move || {
            let _permit = permit;
            upload::replace(&site.service, file, caller)
        });
        replaced.await?
    };
    match loaded.await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(failure) => refuse(StatusCode::BAD_REQUEST, failure),
    }
}

/// Writes a body to a file.
///
/// # Errors
/// If the body is too long or stalls, and those of the disk.
pub async fn receive(body: Body, file: &NamedTempFile, bytes_max: u64) -> Result<(), Failure> {
    let (mut out, mut length) = (File::from_std(file.reopen()?), 0);
    let mut body = body.into_data_stream();
    let stalled = |_| Failure::new("REQUEST_INVALID", "the rest of the file hasn't come");
    while let Some(bytes) = timeout(SILENCE, body.next()).await.map_err(stalled)? {
        let bytes = bytes.map_err(io::Error::other)?;
        length += bytes.len() as u64;
        if length > bytes_max {
            let text = format!(
                "the disk has room for a file of {bytes_max} bytes: an upload needs {COPIES} times its size for a while"
            );
            return Err(Failure::new("SQLITE_FULL", text));
        }
        out.write_all(&bytes).await?;
    }
    Ok(out.flush().await?)
}
