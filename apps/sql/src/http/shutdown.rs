//! The leadership transfer before a planned shutdown.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apps_common::shutdown::TRANSFER_TIMEOUT;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use futures_util::future::join_all;
use littleraft_admin::step_down;
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio::time::{Instant, timeout_at};

use crate::http::api::Api;
use crate::http::repair::check_cluster_id;

/// This replica's state for its own shutdown and for that of its leader.
#[derive(Default)]
pub struct ShutdownState {
    /// Each request holds a read lock while it runs on the leader.
    requests: RwLock<()>,
    /// The last term whose leader has announced its shutdown.
    stopping_term: AtomicU64,
}

impl ShutdownState {
    /// Waits for a transfer that is in progress, and returns a guard that delays the next one.
    pub(super) async fn delay(&self) -> RwLockReadGuard<'_, ()> {
        self.requests.read().await
    }

    /// Returns whether the leader of `term` has announced its shutdown.
    pub(super) fn is_announced(&self, term: u64) -> bool {
        self.stopping_term.load(Ordering::SeqCst) == term
    }
}

/// Transfers leadership if this replica is the leader.
///
/// The leader first announces its shutdown, so that the other replicas do not mistake a closed
/// connection for a crash. It also lets short requests complete, because one that commits several
/// times cannot be repeated on the next leader.
pub async fn transfer(api: Arc<Api>) {
    let status = api.service.replica.status();
    if status.leader != Some(api.id) {
        return;
    }
    let path = format!("stopping/{}", status.term);
    let others = status.members.iter().filter(|member| member.id != api.id);
    let announced = join_all(others.map(|member| api.peers.get(member.id, &path)));
    // Neither an unreachable replica nor a slow request may prevent the transfer.
    let deadline = Instant::now() + TRANSFER_TIMEOUT / 2;
    let (announced, paused) = tokio::join!(
        timeout_at(deadline, announced),
        timeout_at(deadline, api.shutdown.requests.write()),
    );
    if announced.is_err() || paused.is_err() {
        apps_common::log!("the wait for other replicas and running requests timed out");
    }
    step_down(&api.service.replica).await;
}

/// Records that the leader of `term` is shutting down.
pub async fn record(
    State(api): State<Arc<Api>>,
    Path((cluster, term)): Path<(u64, u64)>,
) -> Result<(), StatusCode> {
    check_cluster_id(&api, cluster)?;
    api.shutdown.stopping_term.store(term, Ordering::SeqCst);
    Ok(())
}
