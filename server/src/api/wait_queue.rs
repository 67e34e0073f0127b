//! Wait queues for locks and elections.
//!
//! Each client in a queue owns the key `NAME/LEASE`. The client with the oldest key is at the
//! front, and every other client waits for the preceding key to be deleted. etcd's client libraries
//! use the same keys, so client-side and server-side locks interoperate.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use littleraft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use littleraft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::response_op::Response;
use littleraft_api::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, TxnRequest, TxnResponse,
};
use littleraft_api::mvccpb::KeyValue;
use tonic::Status;

use super::Api;
use crate::command::Caller;
use crate::command::command::Kind;
use crate::store::{CommandResponse, EventFilter};
use crate::watch::EventFollower;
use crate::work::Origin;

/// The TTL in seconds of the lease that is granted if the client does not provide a lease.
const LEASE_TTL: i64 = 60;

/// A client's position in a queue. Dropping it removes the client from the queue, unless
/// [`keep`](Self::keep) was called.
pub struct QueueTicket {
    api: Arc<Api>,
    caller: Caller,
    /// The client's key.
    pub key: Bytes,
    /// The revision that created the key.
    pub created: i64,
    /// The lease of the key.
    pub lease: i64,
    /// The response header of the transaction that enqueued the client.
    pub header: Option<ResponseHeader>,
    /// The existing key, if the client was already in the queue.
    pub existing: Option<KeyValue>,
    is_kept: bool,
}

impl QueueTicket {
    /// Adds the client to the queue `name`, or finds its existing position.
    ///
    /// # Errors
    ///
    /// Returns an error if the lease does not exist or the key cannot be written.
    pub async fn enter(
        api: &Arc<Api>,
        caller: Caller,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<Self, Status> {
        api.check_space()?;
        let lease = match lease {
            0 => api.grant(new_lease()).await?.id,
            lease => lease,
        };
        let key = Bytes::from([name, format!("/{lease:x}").as_bytes()].concat());
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let find = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let response = api
            .run_txn(
                &caller,
                TxnRequest {
                    compare: vec![created_at(&key, 0)],
                    success: vec![op(Request::RequestPut(put))],
                    failure: vec![op(Request::RequestRange(find))],
                },
            )
            .await?;
        let existing = response.responses.into_iter().find_map(first_key);
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        Ok(Self {
            api: Arc::clone(api),
            caller,
            key,
            created: existing.as_ref().map_or(revision, |kv| kv.create_revision),
            lease,
            header: response.header,
            existing,
            is_kept: false,
        })
    }

    /// Waits until the client is at the front of the queue.
    ///
    /// # Errors
    ///
    /// Returns an error if the server stops or the store is corrupt.
    pub async fn wait(&self, name: &[u8]) -> Result<(), Status> {
        let before = RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: self.created - 1,
            ..oldest(name)
        };
        let mut termination = pin!(self.api.terminator.wait(false));
        loop {
            let (found, revision) = self.api.find_first(before.clone()).await?;
            let Some(before) = found else {
                return Ok(());
            };
            let deletion = EventFilter { puts: false, ..EventFilter::key(before.key) };
            let mut follower = EventFollower::new(&self.api.hub, deletion, revision + 1);
            tokio::select! {
                // If the next event has been compacted, the next iteration looks up the key again.
                events = follower.next() => drop(events?),
                status = &mut termination => return Err(status),
            }
        }
    }

    /// Keeps the client in the queue until its key is deleted or its lease expires.
    pub fn keep(mut self) {
        self.is_kept = true;
    }
}

/// Removes a client that has canceled its request, so that it does not block the rest of the queue.
impl Drop for QueueTicket {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        let api = Arc::clone(&self.api);
        let caller = self.caller.clone();
        let key = self.key.clone();
        let created = self.created;
        tokio::spawn(async move {
            if let Err(status) = api.leave_queue(&caller, &key, created).await {
                tracing::debug!(
                    reason = status.message(),
                    "cannot remove the client from the wait queue; its key will be deleted when \
                     its lease expires"
                );
            }
        });
    }
}

impl Api {
    /// Deletes the client's key if its create revision is still `created`.
    pub(super) async fn leave_queue(
        &self,
        caller: &Caller,
        key: &Bytes,
        created: i64,
    ) -> Result<Option<ResponseHeader>, Status> {
        let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
        let leave = TxnRequest {
            compare: vec![created_at(key, created)],
            success: vec![op(Request::RequestDeleteRange(delete))],
            failure: Vec::new(),
        };
        Ok(self.run_txn(caller, leave).await?.header)
    }

    /// Runs a write transaction.
    pub(super) async fn run_txn(
        &self,
        caller: &Caller,
        request: TxnRequest,
    ) -> Result<TxnResponse, Status> {
        let command = Kind::Txn(request);
        self.check_permission(caller, &command).await?;
        match self.node.propose_for(caller.clone(), command).await? {
            CommandResponse::Txn(response) => {
                Ok(TxnResponse { header: self.complete_header(response.header), ..response })
            }
            response => unreachable!("unexpected response to a transaction: {response:?}"),
        }
    }

    /// Returns the first key of a range from the local store, and the revision of the read.
    pub(super) async fn find_first(
        &self,
        request: RangeRequest,
    ) -> Result<(Option<KeyValue>, i64), Status> {
        let reader = self.reader.clone();
        let is_long = reader.is_long_range(&request);
        let read = move || reader.range(&request);
        let (result, revision) = self.work.read(Origin::default(), is_long, read).await?;
        Ok((result.kvs.into_iter().next(), revision))
    }
}

/// Returns a range request that finds the key at the front of a queue.
pub fn oldest(name: &[u8]) -> RangeRequest {
    RangeRequest {
        // All keys of the queue sort between `NAME/` and `NAME0`, because `0` follows `/` in ASCII.
        key: [name, b"/"].concat().into(),
        range_end: [name, b"0"].concat().into(),
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Ascend.into(),
        limit: 1,
        ..RangeRequest::default()
    }
}

/// Returns a comparison that holds if the key was created at `revision`. Revision 0 matches a
/// missing key.
pub fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        key: key.clone(),
        target: CompareTarget::Create.into(),
        result: CompareResult::Equal.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        range_end: Bytes::new(),
    }
}

/// Wraps a request as a transaction operation.
pub fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn first_key(response: littleraft_api::etcdserverpb::ResponseOp) -> Option<KeyValue> {
    match response.response? {
        Response::ResponseRange(range) => range.kvs.into_iter().next(),
        _ => None,
    }
}

fn new_lease() -> LeaseGrantRequest {
    LeaseGrantRequest { ttl: LEASE_TTL, id: 0 }
}
