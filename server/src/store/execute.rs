//! Applies commands to the state. A command that is rejected or fails partway has no effect.

use std::sync::Arc;

use littleraft_api::etcdserverpb::response_op::Response;
use littleraft_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantResponse, LeaseRevokeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};

use super::applied::PendingResponse;
use super::budget::Budget;
use super::check;
use super::disk::Disk;
use super::error::Rejection;
use super::index::KeyRange;
use super::lookup::{LazyView, Plan, RequestView, Step, header};
use super::range::{Horizon, Selection};
use super::record::{Record, Revision};
use super::state::State;
use crate::command::command::Kind;

/// The highest revision that a bump can reach. It is half of `i64::MAX`, which leaves room for
/// further writes.
pub const REVISION_MAX: i64 = i64::MAX / 2;

/// The response to a command.
#[derive(Clone, Debug, PartialEq)]
pub enum CommandResponse {
    /// The response to a put.
    Put(PutResponse),
    /// The response to a deletion.
    DeleteRange(DeleteRangeResponse),
    /// The response to a transaction.
    Txn(TxnResponse),
    /// The response to a compaction.
    Compact(CompactionResponse),
    /// The response to a lease grant.
    LeaseGrant(LeaseGrantResponse),
    /// The response to a lease revocation.
    LeaseRevoke(LeaseRevokeResponse),
    /// The response to a lease expiry.
    ExpireLease,
    /// Lease checkpoints were stored or cleared.
    CheckpointLeases,
    /// The response to a change of users, roles or permissions.
    Auth,
    /// The response to an update of member attributes.
    Attributes,
    /// The response to a revision bump.
    RaiseRevision,
}

/// Applies one command within `budget`. `time` is the entry's timestamp in nanoseconds since the
/// Unix epoch.
pub fn apply(
    state: &mut State,
    disk: &Disk,
    time: u64,
    command: Kind,
    budget: Budget,
) -> Result<PendingResponse, Rejection> {
    let start = Revision { main: state.revision + 1, sub: 0 };
    let mut execution = Execution {
        state,
        view: LazyView::new(disk),
        time,
        budget,
        selected: Vec::new(),
        next: start,
    };
    let result = execution.command(command);
    match result {
        Ok(response) => {
            execution.finish(start);
            let Execution { selected, view, .. } = execution;
            Ok(PendingResponse::new(response, selected, view.into_inner()))
        }
        Err(rejection) => {
            state.undo(start);
            Err(rejection)
        }
    }
}

/// A command that is being applied.
pub(super) struct Execution<'a> {
    pub(super) state: &'a mut State,
    view: LazyView<'a>,
    /// The entry's timestamp in nanoseconds since the Unix epoch.
    pub(super) time: u64,
    budget: Budget,
    /// The keys to read for each range and deletion. `None` for a deletion that does not return its
    /// keys.
    selected: Vec<Option<Selection>>,
    /// The revision of the next record.
    pub(super) next: Revision,
}

impl Execution<'_> {
    fn command(&mut self, command: Kind) -> Result<CommandResponse, Rejection> {
        match command {
            Kind::Put(request) => {
                check::put(&request)?;
                // The order of these checks determines which error the client receives.
                self.check_lease(&request)?;
                self.check_key_exists(&request)?;
                Ok(CommandResponse::Put(self.put(request)?))
            }
            Kind::DeleteRange(request) => {
                check::delete_range(&request)?;
                Ok(CommandResponse::DeleteRange(self.delete_range(request)?))
            }
            Kind::Txn(request) => Ok(CommandResponse::Txn(self.txn(request)?)),
            Kind::Compact(request) => Ok(CommandResponse::Compact(self.compact(&request)?)),
            Kind::LeaseGrant(request) => Ok(CommandResponse::LeaseGrant(self.grant(&request)?)),
            Kind::LeaseRevoke(request) => {
                Ok(CommandResponse::LeaseRevoke(self.revoke(request.id)?))
            }
            Kind::CheckpointLeases(checkpoints) => {
                self.checkpoint(&checkpoints.leases);
                Ok(CommandResponse::CheckpointLeases)
            }
            Kind::ExpireLease(request) => {
                self.expire(request)?;
                Ok(CommandResponse::ExpireLease)
            }
            Kind::EnableAuth(_)
            | Kind::DisableAuth(_)
            | Kind::AddUser(_)
            | Kind::DeleteUser(_)
            | Kind::ChangePassword(_)
            | Kind::GrantRole(_)
            | Kind::RevokeRole(_)
            | Kind::AddRole(_)
            | Kind::DeleteRole(_)
            | Kind::GrantPermission(_)
            | Kind::RevokePermission(_) => {
                self.apply_auth(command)?;
                Ok(CommandResponse::Auth)
            }
            Kind::Attributes(attributes) => {
                Arc::make_mut(&mut self.state.members).insert(attributes.id, attributes);
                Ok(CommandResponse::Attributes)
            }
            Kind::RaiseRevision(request) => {
                self.raise_revision(request.by)?;
                Ok(CommandResponse::RaiseRevision)
            }
        }
    }

    /// Publishes the request's writes, if any, as one new revision.
    fn finish(&mut self, start: Revision) {
        if !self.has_written() {
            return;
        }
        let first = self.state.recent.partition_point(|(written, _)| *written < start);
        let mut stored = Vec::new();
        for (revision, record) in self.state.recent.range(first..) {
            stored.clear();
            record.encode(*revision, &mut stored);
            self.state.digest = crc32c::crc32c_append(self.state.digest, &stored);
            self.state.leases.track(record);
        }
        self.state.revision = start.main;
    }

    fn has_written(&self) -> bool {
        self.next.sub > 0
    }

    /// Returns the revision at which the reads within this request are served.
    fn revision(&self) -> i64 {
        if self.has_written() { self.next.main } else { self.state.revision }
    }

    pub(super) fn header(&self) -> Option<ResponseHeader> {
        header(self.revision())
    }

    fn request_view(&self) -> RequestView<'_> {
        RequestView {
            state: self.state,
            view: &self.view,
            horizon: Horizon {
                revision: self.revision(),
                max_requestable: self.state.revision,
                compacted: self.state.compacted,
            },
            budget: &self.budget,
        }
    }

    fn write(&mut self, record: Record) {
        self.state.write(self.next, record);
        self.next.sub += 1;
    }

    /// Checks that the key exists if the put preserves its value or lease.
    fn check_key_exists(&self, request: &PutRequest) -> Result<(), Rejection> {
        let needs_existing = request.ignore_value || request.ignore_lease;
        if needs_existing && self.state.index.at(&request.key, self.state.revision).is_none() {
            return Err(Rejection::KeyNotFound);
        }
        Ok(())
    }

    fn check_lease(&self, request: &PutRequest) -> Result<(), Rejection> {
        if request.lease != 0 && !self.state.leases.all().contains_key(&request.lease) {
            return Err(Rejection::LeaseNotFound);
        }
        Ok(())
    }

    fn put(&mut self, request: PutRequest) -> Result<PutResponse, Rejection> {
        let reads_old = request.prev_kv || request.ignore_value || request.ignore_lease;
        let previous = if reads_old { self.request_view().find(&request.key)? } else { None };
        let existing = |ignored: bool| {
            if ignored {
                previous.as_ref().ok_or(Rejection::KeyNotFound).map(Some)
            } else {
                Ok(None)
            }
        };
        let old_value = existing(request.ignore_value)?;
        let old_lease = existing(request.ignore_lease)?;
        let latest = self.state.index.at(&request.key, self.next.main);
        let record = Record {
            key: request.key,
            value: old_value.map_or(request.value, |kv| kv.value.clone()),
            create: latest.map_or(self.next.main, |latest| latest.create),
            version: latest.map_or(1, |latest| latest.version + 1),
            lease: old_lease.map_or(request.lease, |kv| kv.lease),
        };
        self.write(record);
        Ok(PutResponse { header: self.header(), prev_kv: previous.filter(|_| request.prev_kv) })
    }

    /// Selects the keys of a range in the current state. The values are read later, and only if a
    /// client of this member is waiting for the response.
    fn select(&mut self, request: &RangeRequest) -> Result<(), Rejection> {
        let request_view = self.request_view();
        request_view.view.open()?;
        let selection = request_view.selection(request)?.choose(request_view.budget)?;
        self.selected.push(Some(selection));
        Ok(())
    }

    fn delete_range(
        &mut self,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Rejection> {
        let range = KeyRange { key: &request.key, end: &request.range_end };
        if request.prev_kv {
            self.select(&RangeRequest {
                key: request.key.clone(),
                range_end: request.range_end.clone(),
                ..RangeRequest::default()
            })?;
        } else {
            self.request_view().visit(range)?;
            self.selected.push(None);
        }
        let deleted = self.state.delete(range, self.next);
        self.next.sub += deleted;
        let deleted = deleted.into();
        Ok(DeleteRangeResponse { header: self.header(), deleted, ..DeleteRangeResponse::default() })
    }

    fn compact(&mut self, request: &CompactionRequest) -> Result<CompactionResponse, Rejection> {
        if request.revision <= self.state.compacted {
            return Err(Rejection::Compacted);
        }
        if request.revision > self.state.revision {
            return Err(Rejection::FutureRevision);
        }
        self.state.compacted = request.revision;
        Ok(CompactionResponse { header: self.header() })
    }

    /// Bumps the revision and compacts everything below it, so that a client holding a revision
    /// from the old cluster is forced to resynchronize.
    fn raise_revision(&mut self, by: u64) -> Result<(), Rejection> {
        let raised = self.state.revision.checked_add_unsigned(by);
        let raised = raised.filter(|raised| *raised <= REVISION_MAX);
        let raised = raised.ok_or(Rejection::FutureRevision)?;
        self.state.revision = raised;
        self.state.compacted = raised;
        Arc::make_mut(&mut self.state.auth).invalidate_tokens();
        self.state.digest = crc32c::crc32c_append(self.state.digest, &raised.to_le_bytes());
        Ok(())
    }

    fn txn(&mut self, request: TxnRequest) -> Result<TxnResponse, Rejection> {
        // The operation limit is a per-server setting, and the member that proposed the command has
        // already checked it. The limit is not checked again here, because all members must apply
        // the command identically even if their settings differ.
        check::txn(&request, usize::MAX)?;
        let plan = self.request_view().plan(request)?;
        self.check_plan(&plan)?;
        let response = self.run(plan)?;
        Ok(TxnResponse { header: self.header(), ..response })
    }

    /// Runs every check that can reject the transaction, before anything is written. As in etcd,
    /// the first invalid operation determines the error.
    fn check_plan(&self, plan: &Plan) -> Result<(), Rejection> {
        let mut steps = Vec::new();
        plan.flatten_into(&mut steps);
        for step in &steps {
            match step {
                Step::Put(request) => {
                    self.check_lease(request)?;
                    self.check_key_exists(request)?;
                }
                Step::Range(request) => {
                    self.request_view().horizon.resolve(request.revision)?;
                }
                Step::Delete(_) | Step::Txn(_) => {}
            }
        }
        Ok(())
    }

    fn run(&mut self, plan: Plan) -> Result<TxnResponse, Rejection> {
        let mut responses = Vec::with_capacity(plan.steps.len());
        for step in plan.steps {
            let response = match step {
                Step::Range(request) => {
                    self.select(&request)?;
                    Response::ResponseRange(RangeResponse {
                        header: self.header(),
                        ..RangeResponse::default()
                    })
                }
                Step::Put(request) => Response::ResponsePut(self.put(request)?),
                Step::Delete(request) => Response::ResponseDeleteRange(self.delete_range(request)?),
                Step::Txn(plan) => Response::ResponseTxn(self.run(plan)?),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse {
            // Only the outermost header has the revision, as in etcd.
            header: header(0),
            succeeded: plan.succeeded,
            responses,
        })
    }
}
