//! The routes that report and change the members, the leader, the timeouts and the version.

use std::fmt::Display;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use littleraft::config::Timing;
use littleraft::error::{ChangeErrorKind, MembersError, ReadError, TransferError, Unavailable};
use littleraft::membership::{Member, MemberChange, ReplicaId};
use littleraft::raw::RawStateMachine;
use littleraft_dashboard::diagnosis::{READ_TIMEOUT, is_read_replica, read_barrier};
use serde::de::IgnoredAny;
use tokio::time::timeout;

use super::target::{Selected, Target};
use crate::protocol::{CHANGE_TIMEOUT, Change, Report};
use crate::timing::{check_cluster_timing, check_group_timing};

pub(super) type ApiResult<T> = Result<Json<T>, ApiError>;

pub(super) fn routes<M: RawStateMachine>() -> Router {
    Router::new()
        .route("/status", get(status::<M>))
        .route("/members", get(current_status::<M>).post(change_members::<M>))
        .route("/leader", post(move_leader::<M>))
        .route("/timing", post(set_timing::<M>))
        .route("/finish-upgrade", post(finish_upgrade::<M>))
}

/// The response to a failed administrative request.
#[derive(Debug)]
pub(super) struct ApiError {
    status: StatusCode,
    message: String,
}

impl ApiError {
    /// The request had no effect, so the command-line tool retries it. The status code is 503.
    pub(super) fn unavailable(reason: impl Display) -> Self {
        Self { status: StatusCode::SERVICE_UNAVAILABLE, message: reason.to_string() }
    }

    /// The request was rejected, or its outcome is unknown. The status code is 409.
    pub(super) fn failed(reason: impl Display) -> Self {
        Self { status: StatusCode::CONFLICT, message: reason.to_string() }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, self.message).into_response()
    }
}

impl From<MembersError> for ApiError {
    fn from(error: MembersError) -> Self {
        match error {
            MembersError::Unavailable(Unavailable::DiskFull | Unavailable::ApplyPaused) => {
                Self::failed(error)
            }
            MembersError::Unavailable(_) => Self::unavailable(error),
            MembersError::Rejected(ref why) if why.kind() == ChangeErrorKind::Unconfirmed => {
                Self::unavailable(error)
            }
            _ => Self::failed(error),
        }
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Unavailable(_) => Self::unavailable(error),
            _ => Self::failed(error),
        }
    }
}

async fn status<M: RawStateMachine>(Extension(target): Selected<M>) -> ApiResult<Report> {
    Ok(Json(check_health(&target).await?))
}

/// A replica counts as healthy only if it can serve a read, so that scripts can wait for it.
pub(super) async fn check_health<M: RawStateMachine>(
    target: &Target<M>,
) -> Result<Report, ApiError> {
    let mut report = target.report()?;
    if report.problem.is_none() {
        let barrier = timeout(READ_TIMEOUT, read_barrier(&target.replica()?));
        if matches!(barrier.await, Ok(Ok(()))) {
            // The replica may have received a newer membership while it was catching up.
            report = target.report()?;
        } else {
            report.problem = Some("cannot serve a read: lagging, or without a quorum".into());
        }
    }
    Ok(report)
}

/// Returns the status once it includes all committed membership changes. A witness may lag.
async fn current_status<M: RawStateMachine>(Extension(target): Selected<M>) -> ApiResult<Report> {
    let barrier = read_barrier(&target.replica()?);
    barrier.await?;
    Ok(Json(target.report()?))
}

async fn change_members<M: RawStateMachine>(
    Extension(target): Selected<M>,
    Json(change): Json<Change>,
) -> ApiResult<Vec<Member>> {
    if let Change::Replace { old, .. } = change
        && is_read_replica(&target.replica()?.status(), ReplicaId(old))
    {
        return Err(ApiError::failed(format!(
            "replica {old} is a read replica, and its replacement would be a voter; use \
             `member add --learner` and `member remove`"
        )));
    }
    let changed = target.replica()?.change_members(member_change(change));
    Ok(Json(changed.await?.members))
}

fn member_change(change: Change) -> MemberChange {
    let empty = MemberChange::new().timeout(CHANGE_TIMEOUT);
    // The operator starts a new replica only after the change.
    match change {
        Change::Add { id, address } => empty.add(id, address).no_wait_for_promotion(),
        Change::AddLearner { id, address } => empty.add_learner(id, address),
        Change::Promote { id } => empty.promote(id),
        Change::Demote { id } => empty.demote(id),
        Change::Replace { old, id, address } => {
            empty.replace(old, id, address).no_wait_for_promotion()
        }
        Change::Remove { id } => empty.remove(id),
        Change::Update { id, address } => empty.set_address(id, address),
        Change::SetPriority { id, priority } => empty.set_priority(id, priority),
    }
}

async fn move_leader<M: RawStateMachine>(
    Extension(target): Selected<M>,
    Json(to): Json<ReplicaId>,
) -> ApiResult<ReplicaId> {
    let transfer = target.replica()?.transfer_leadership(Some(to));
    match transfer.await {
        Ok(leader) => Ok(Json(leader)),
        Err(error @ TransferError::Unavailable(_)) => Err(ApiError::unavailable(error)),
        // A transfer that has started is not retried, because it delays proposals.
        Err(error) => Err(ApiError::failed(error)),
    }
}

/// The JSON body has no content, but keeps a form on another site from sending this request.
async fn finish_upgrade<M: RawStateMachine>(
    Extension(target): Selected<M>,
    Json(_): Json<IgnoredAny>,
) -> ApiResult<u32> {
    let finished = target.replica()?.finish_upgrade();
    Ok(Json(finished.await?))
}

async fn set_timing<M: RawStateMachine>(
    Extension(target): Selected<M>,
    Json(timing): Json<Timing>,
) -> ApiResult<Timing> {
    let check = if target.is_group { check_group_timing } else { check_cluster_timing };
    check(timing).map_err(ApiError::failed)?;
    let changed = target.replica()?.set_timing(timing);
    changed.await?;
    Ok(Json(timing))
}
