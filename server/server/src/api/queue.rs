//! Queues of clients that want the same: a lock, or to lead.
//!
//! Each client in a queue has a key, `NAME/LEASE`. The oldest key is at the front, and each other client waits for the key
//! before its own. etcd's clients use the same keys, so whoever queues by them and whoever queues here meet.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use little_raft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use little_raft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use little_raft_api::etcdserverpb::request_op::Request;
use little_raft_api::etcdserverpb::response_op::Response;
use little_raft_api::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, TxnRequest, TxnResponse,
};
use little_raft_api::mvccpb::KeyValue;
use tonic::Status;

use super::Api;
use crate::command::Caller;
use crate::command::command::Kind;
use crate::store::{Answer, Wanted};
use crate::watch::Follow;
use crate::work::Origin;

/// The time to live in seconds of a lease for a client that has none.
const LEASE_TTL: i64 = 60;

/// The place of a client in a queue. The client leaves the queue when this is dropped, unless it [stays](Self::stay).
pub struct Place {
    api: Arc<Api>,
    caller: Caller,
    /// The client's key.
    pub key: Bytes,
    /// The revision that created the key.
    pub created: i64,
    /// The lease of the key.
    pub lease: i64,
    /// The header of the answer to its entry.
    pub header: Option<ResponseHeader>,
    /// The key, if the client was in the queue before.
    pub before: Option<KeyValue>,
    stays: bool,
}

impl Place {
    /// Enters the queue `name`, or finds the client in it.
    ///
    /// # Errors
    /// If the lease doesn't exist, or the key can't be written.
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
        let put = PutRequest {
            key: key.clone(),
            value,
            lease,
            ..PutRequest::default()
        };
        let find = RangeRequest {
            key: key.clone(),
            ..RangeRequest::default()
        };
        let entered = api
            .run(
                &caller,
                TxnRequest {
                    compare: vec![created_at(&key, 0)],
                    success: vec![op(Request::RequestPut(put))],
                    failure: vec![op(Request::RequestRange(find))],
                },
            )
            .await?;
        let before = entered.responses.into_iter().find_map(found);
        let revision = entered.header.as_ref().map_or(0, |header| header.revision);
        Ok(Self {
            api: Arc::clone(api),
            caller,
            key,
            created: before.as_ref().map_or(revision, |kv| kv.create_revision),
            lease,
            header: entered.header,
            before,
            stays: false,
        })
    }

    /// Waits until nobody is before the client.
    ///
    /// # Errors
    /// If the server stops, or the store is damaged.
    pub async fn wait(&self, name: &[u8]) -> Result<(), Status> {
        let before = RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: self.created - 1,
            ..oldest(name)
        };
        let mut ending = pin!(self.api.endings.next(false));
        loop {
            let (found, revision) = self.api.find(before.clone()).await?;
            let Some(before) = found else {
                return Ok(());
            };
            let deletion = Wanted {
                puts: false,
                ..Wanted::key(before.key)
            };
            let mut follow = Follow::new(&self.api.hub, deletion, revision + 1);
            tokio::select! {
                // If its next event is compacted, another look tells the same.
                left = follow.next() => drop(left?),
                status = &mut ending => return Err(status),
            }
        }
    }

    /// Keeps the client in the queue. It leaves by deleting its key, or when its lease ends.
    pub fn stay(mut self) {
        self.stays = true;
    }
}

/// A client that gives up waits for nothing any more, and must not hold up those behind it.
impl Drop for Place {
    fn drop(&mut self) {
        if self.stays {
            return;
        }
        let (api, caller) = (Arc::clone(&self.api), self.caller.clone());
        let (key, created) = (self.key.clone(), self.created);
        tokio::spawn(async move {
            if let Err(status) = api.leave(&caller, &key, created).await {
                tracing::debug!(reason = status.message(), "a client leaves with its lease");
            }
        });
    }
}

impl Api {
    /// Deletes the client's key, if it is still the one that this revision created.
    pub(super) async fn leave(
        &self,
        caller: &Caller,
        key: &Bytes,
        created: i64,
    ) -> Result<Option<ResponseHeader>, Status> {
        let delete = DeleteRangeRequest {
            key: key.clone(),
            ..DeleteRangeRequest::default()
        };
        let leave = TxnRequest {
            compare: vec![created_at(key, created)],
            success: vec![op(Request::RequestDeleteRange(delete))],
            failure: Vec::new(),
        };
        Ok(self.run(caller, leave).await?.header)
    }

    /// Runs a transaction that writes.
    pub(super) async fn run(
        &self,
        caller: &Caller,
        request: TxnRequest,
    ) -> Result<TxnResponse, Status> {
        let command = Kind::Txn(request);
        self.permit(caller, &command).await?;
        match self.node.propose_for(caller.clone(), command).await? {
            Answer::Txn(response) => Ok(TxnResponse {
                header: self.complete(response.header),
                ..response
            }),
            answer => unreachable!("a transaction answers as one: {answer:?}"),
        }
    }

    /// Returns the first key of a range, as this replica knows it, and the revision at which it looked.
    pub(super) async fn find(
        &self,
        request: RangeRequest,
    ) -> Result<(Option<KeyValue>, i64), Status> {
        let reader = self.reader.clone();
        let is_long = reader.is_long_range(&request);
        let read = move || reader.range(&request);
        let (page, revision) = self.work.read(Origin::default(), is_long, read).await?;
        Ok((page.kvs.into_iter().next(), revision))
    }
}

/// Returns a request for the client at the front of a queue.
pub fn oldest(name: &[u8]) -> RangeRequest {
    RangeRequest {
        // All keys of the queue are between `NAME/` and `NAME0`, since 0 follows /.
        key: [name, b"/"].concat().into(),
        range_end: [name, b"0"].concat().into(),
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Ascend.into(),
        limit: 1,
        ..RangeRequest::default()
    }
}

/// Returns a compare that holds if this revision created the key. It is 0 for a key that doesn't exist.
pub fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        key: key.clone(),
        target: CompareTarget::Create.into(),
        result: CompareResult::Equal.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        range_end: Bytes::new(),
    }
}

/// Returns an operation of a transaction.
pub fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

fn found(response: little_raft_api::etcdserverpb::ResponseOp) -> Option<KeyValue> {
    match response.response? {
        Response::ResponseRange(range) => range.kvs.into_iter().next(),
        _ => None,
    }
}

fn new_lease() -> LeaseGrantRequest {
    LeaseGrantRequest {
        ttl: LEASE_TTL,
        id: 0,
    }
}
