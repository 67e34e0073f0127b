//! Reads of the committed state: ranges, read-only transactions and the store's statistics.

use std::io;
use std::sync::Arc;

use littleraft_api::etcdserverpb::response_op::Response;
use littleraft_api::etcdserverpb::{RangeRequest, ResponseOp, TxnRequest, TxnResponse};
use tokio::sync::oneshot;

use super::budget::{Budget, LIMITS};
use super::error::{DefragmentError, Rejection, StoreError};
use super::index::KeyRange;
use super::lookup::{LazyView, RequestView, header};
use super::range::{Horizon, RangeResult, Selection};
use super::registry::Attributes;
use super::snapshot::StoreView;
use super::state::State;
use super::{Reader, scans};
use crate::command::{Auth, Caller};

/// The size of an empty store's two tables, one page each.
const TABLES_BYTES: u64 = 2 * 4096;

impl Reader {
    /// Reads a range at the requested revision, or at the latest one by default. Returns the result
    /// and the store's current revision.
    ///
    /// # Errors
    ///
    /// Returns an error if the revision is compacted or in the future, or the store is corrupt.
    pub fn range(&self, request: &RangeRequest) -> Result<(RangeResult, i64), Rejection> {
        self.range_if(request, |_| Ok(()))
    }

    /// Reads a range on behalf of `caller`.
    ///
    /// # Errors
    ///
    /// Fails like [`range`](Self::range), and also if the caller may not read the entire range.
    pub fn range_for(
        &self,
        caller: &Caller,
        request: &RangeRequest,
    ) -> Result<(RangeResult, i64), Rejection> {
        self.range_if(request, |state| {
            let effective_permissions = state.auth.effective_permissions(caller)?;
            effective_permissions.read(&request.key, &request.range_end)
        })
    }

    fn range_if(
        &self,
        request: &RangeRequest,
        permit: impl Fn(&State) -> Result<(), Rejection>,
    ) -> Result<(RangeResult, i64), Rejection> {
        let queue_permit =
            self.shared.scan_permit(&[KeyRange::new(&request.key, &request.range_end)]);
        let state = self.shared.read();
        permit(&state)?;
        let horizon = Horizon::at(&state.committed);
        let selection = Selection::new(&state, request, horizon)?;
        // The view is opened under the lock, so it contains every indexed record that is not in
        // memory.
        let view = self.shared.disk.view()?;
        drop(state);
        drop(queue_permit);
        let result = selection.choose(&Budget::new(None))?.read(&view)?;
        Ok((result, horizon.revision))
    }

    /// Runs a read-only transaction on behalf of `caller`, with the same limits as a transaction in
    /// the log.
    ///
    /// # Errors
    ///
    /// Returns an error if a revision is compacted or in the future, a limit is exceeded, the store
    /// is corrupt, or the caller lacks a permission.
    ///
    /// # Panics
    ///
    /// Panics if the transaction contains a write.
    pub fn txn(&self, caller: &Caller, request: &TxnRequest) -> Result<TxnResponse, Rejection> {
        let permit = |state: &State| state.auth.effective_permissions(caller)?.txn(state, request);
        let view = LazyView::new(&self.shared.disk);
        let budget = Budget::new(Some(LIMITS));
        let queue_permit = self.shared.scan_permit(&scans::ranges(request));
        let state = self.shared.read();
        permit(&state)?;
        let horizon = Horizon::at(&state.committed);
        let request_view = RequestView { state: &state, view: &view, horizon, budget: &budget };
        let (succeeded, selected) = request_view.select(request.clone())?;
        // Open the view while holding the lock, but release the lock before reading the values, so
        // that a long read does not block writes.
        let view = view.open()?;
        drop(state);
        drop(queue_permit);
        let mut responses = Vec::with_capacity(selected.len());
        for selection in selected {
            let result = selection.choose(&budget)?.read(view)?;
            let range = result.response(horizon.revision);
            let response = Some(Response::ResponseRange(range));
            responses.push(ResponseOp { response });
        }
        Ok(TxnResponse { header: header(horizon.revision), succeeded, responses })
    }

    /// Returns a view of all committed data.
    ///
    /// # Errors
    ///
    /// Returns an error if the store cannot be read.
    pub fn view(&self) -> io::Result<StoreView> {
        let state = self.shared.read();
        let view = self.shared.disk.isolated_view()?;
        Ok(StoreView::committed(&state, view))
    }

    /// Returns the store's fatal error, if any. A failed store rejects all requests, and its
    /// replica must stop.
    pub fn failure(&self) -> Option<StoreError> {
        self.shared.health().failure().cloned()
    }

    /// Waits until the store fails and returns the error.
    pub async fn failed(&self) -> StoreError {
        self.shared.health().failed().await
    }

    /// Returns the latest revision.
    pub fn revision(&self) -> i64 {
        self.shared.read().committed.revision
    }

    /// Returns the compaction revision. Reads below it are rejected.
    pub fn compacted(&self) -> i64 {
        self.shared.read().committed.compacted
    }

    /// Returns the users, roles and permissions.
    pub fn auth(&self) -> Arc<Auth> {
        self.shared.read().auth.clone()
    }

    /// Returns the members' attributes.
    pub fn attributes(&self) -> Arc<Attributes> {
        self.shared.read().committed.registry.members.clone()
    }

    /// Returns the total size of all records that compaction has not removed.
    pub fn bytes(&self) -> u64 {
        self.shared.read().bytes
    }

    /// Returns the size that counts against the quota: the records plus the memory used by leases.
    pub fn quota_bytes(&self) -> u64 {
        let state = self.shared.read();
        state.bytes + state.leases.bytes()
    }

    /// Estimates the number of bytes in use in the file, from the size of the data. As in etcd,
    /// this is nonzero even for an empty store.
    pub fn used_bytes(&self) -> u64 {
        self.quota_bytes() + TABLES_BYTES
    }

    /// Returns the number of keys, excluding deleted keys.
    pub fn live_keys(&self) -> u64 {
        self.shared.read().index.live_keys()
    }

    /// Returns the commit latency histogram.
    pub fn commit_seconds(&self) -> prometheus::Histogram {
        self.shared.disk.health().commit_seconds.clone()
    }

    /// Returns the size of the file.
    pub fn file_bytes(&self) -> u64 {
        self.shared.disk.file_bytes()
    }

    /// Returns whether the disk is full, in which case puts must be rejected.
    pub fn is_full(&self) -> bool {
        let unflushed_bytes = self.shared.read().recent_bytes as u64;
        self.shared.disk.space().is_full(unflushed_bytes)
    }

    /// Returns the latest compaction revision whose records have been removed from the file.
    pub fn cleaned_revision(&self) -> i64 {
        self.shared.read().cleaned
    }

    /// Waits until the records made obsolete by the compaction at `revision` have been removed from
    /// the file. Returns `false` if the store is closed or fails first.
    pub async fn wait_cleaned(&self, revision: i64) -> bool {
        let mut exited = self.shared.maintenance_exited.subscribe();
        loop {
            // Mark the value as seen before checking, so that no round is missed.
            let is_closed = *exited.borrow_and_update();
            if self.failure().is_some() {
                return false;
            }
            if self.cleaned_revision() >= revision {
                return true;
            }
            if is_closed || exited.changed().await.is_err() {
                return false;
            }
        }
    }

    /// Defragments the file without blocking reads or writes. Returns `None` if the store is
    /// closed.
    pub async fn defragment(&self) -> Option<Result<(), DefragmentError>> {
        let (sender, receiver) = oneshot::channel();
        self.shared.signal.defragment(sender);
        receiver.await.ok()
    }
}
