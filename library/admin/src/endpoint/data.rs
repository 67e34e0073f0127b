//! The routes that send a replica's data: a backup, its state and its log.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::HeaderMap;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use littleraft::raw::{RawStateMachine, Snapshot};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::api::ApiError;
use super::stream::respond;
use super::target::Selected;
use crate::dump::{LogHeader, Selection, StateHeader, write_header, write_log};
use crate::offline::take_backup;

pub(super) fn routes<M: RawStateMachine>() -> Router {
    // A snapshot may be a copy of the whole state, so only one is sent at a time, even among groups.
    // Each route has its own permit, because a person may read a state slowly.
    let permit = || Arc::new(Semaphore::new(1));
    Router::new()
        .route("/backup", get(backup::<M>).with_state(permit()))
        .route("/state", get(state::<M>).with_state(permit()))
        .route("/log", post(log::<M>))
}

fn acquire(permits: Arc<Semaphore>, what: &str) -> Result<OwnedSemaphorePermit, ApiError> {
    permits
        .try_acquire_owned()
        .map_err(|_| ApiError::unavailable(format!("another {what} is in progress")))
}

async fn backup<M: RawStateMachine>(
    State(permits): State<Arc<Semaphore>>,
    Extension(target): Selected<M>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let permit = acquire(permits, "backup")?;
    let mut backup = take_backup(&target.replica()?).await?;
    Ok(respond(&headers, "a backup", move |out| {
        let _permit = permit;
        backup.write_to(out)
    }))
}

/// Sends only the state machine's bytes, which cannot be restored, because they may have diverged.
async fn state<M: RawStateMachine>(
    State(permits): State<Arc<Semaphore>>,
    Extension(target): Selected<M>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    if M::HASHING.is_none() {
        return Err(ApiError::failed("the replica is a witness, or has no `StateMachine`"));
    }
    let permit = acquire(permits, "download of a state")?;
    let inspected = target.replica()?.inspect_state();
    let (index, mut view) = inspected.await?;
    Ok(respond(&headers, "the state", move |out| {
        let _permit = permit;
        write_header(&StateHeader { index }, out)?;
        view.write_to(out)
    }))
}

async fn log<M: RawStateMachine>(
    Extension(target): Selected<M>,
    headers: HeaderMap,
    Json(selection): Json<Selection>,
) -> Result<Response, ApiError> {
    let inspected = target.replica()?.inspect_log();
    let (log, committed) = inspected.await?;
    let header = LogHeader::new(&log, committed);
    Ok(respond(&headers, "the log", move |out| write_log(&log, header, selection, out)))
}
