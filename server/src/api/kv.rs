//! The KV service.

use std::sync::Arc;

use littleraft_api::etcdserverpb::kv_server::Kv;
use littleraft_api::etcdserverpb::range_request::SortTarget;
use littleraft_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use tonic::{Request, Response, Status};

use super::callers::caller;
use super::revocation::while_permitted;
use super::{Api, range_stream};
use crate::command::command::Kind;
use crate::port::connections::Connection;
use crate::port::response_memory::{self, MemoryPermit, SMALL_BYTES_MAX};
use crate::status::{self, rejected};
use crate::store::{self, CommandResponse, RangeResult, Reader, Rejection};

#[tonic::async_trait]
impl Kv for Api {
    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        let connection = connection(&request);
        let caller = caller(&request);
        let request = request.into_inner();
        store::check_range(&request).map_err(rejected)?;
        if !request.serializable {
            self.node.barrier().await?;
        }
        let is_small =
            request.range_end.is_empty() && self.reader.estimate_size(&request) <= SMALL_BYTES_MAX;
        let (permit, (range, revision)) = if is_small {
            let permit =
                connection.response_budget.take_for_keys(response_memory::key_kib(true)).await;
            let read = self.reader.range_for(&caller, &request);
            (permit, read.map_err(rejected)?)
        } else {
            let auth = self.reader.auth();
            let effective_permissions = auth.effective_permissions(&caller).map_err(rejected)?;
            effective_permissions.read(&request.key, &request.range_end).map_err(rejected)?;
            let is_long = self.reader.is_long_range(&request);
            let estimated = request.clone();
            let estimate_size = move |reader: &Reader| reader.estimate_size(&estimated);
            let read = move |reader: &Reader| reader.range_for(&caller, &request);
            // Boxing this large future makes the future of a single-key read cheaper to create.
            Box::pin(self.read(&connection, is_long, estimate_size, read)).await?
        };
        let RangeResult { kvs, more, count } = range;
        Ok(permit.attach_to(RangeResponse {
            header: Some(self.header(revision)),
            kvs,
            more,
            count,
        }))
    }

    type RangeStreamStream = range_stream::Chunks;

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let is_by_key = request.get_ref().sort_target == SortTarget::Key as i32;
        if !is_by_key && store::check_range_stream(request.get_ref()).is_ok() {
            // The result cannot be streamed, because its first key is known only after all keys
            // have been sorted.
            return Ok(self.range(request).await?.map(range_stream::single_chunk));
        }
        let connection = connection(&request);
        let caller = caller(&request);
        let request = request.into_inner();
        store::check_range_stream(&request).map_err(rejected)?;
        if !request.serializable {
            self.node.barrier().await?;
        }
        // Only one chunk is in memory at a time, but the chunk's last key-value pair can be as
        // large as the maximum message size.
        let chunk_bytes = store::CHUNK_BYTES + self.max_message_bytes;
        let permit = connection.response_budget.take(chunk_bytes as u64).await?.for_stream();
        let (key, range_end) = (request.key.clone(), request.range_end.clone());
        let range = self.reader.range_stream(&caller, request);
        let range = range.map_err(rejected)?;
        let header = self.header(range.revision());
        let chunks = range_stream::chunks(range, header, Arc::clone(&self.work), connection.origin);
        Ok(permit.attach_to(while_permitted(chunks, &self.reader, caller, move |granted| {
            granted.read(&key, &range_end)
        })))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let connection = connection(&request);
        let caller = caller(&request);
        let request = request.into_inner();
        store::check_put(&request).map_err(rejected)?;
        let kib = response_memory::key_kib(request.prev_kv);
        match self.write(&connection, caller, Kind::Put(request), Some(kib)).await? {
            (permit, CommandResponse::Put(response)) => {
                let header = self.complete_header(response.header);
                Ok(permit.attach_to(PutResponse { header, ..response }))
            }
            (_, response) => unreachable!("unexpected response to a put: {response:?}"),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let connection = connection(&request);
        let caller = caller(&request);
        let request = request.into_inner();
        store::check_delete_range(&request).map_err(rejected)?;
        let kib = response_memory::range_kib(request.prev_kv, &request.range_end);
        let command = Kind::DeleteRange(request);
        match self.write(&connection, caller, command, kib).await? {
            (permit, CommandResponse::DeleteRange(response)) => {
                let header = self.complete_header(response.header);
                Ok(permit.attach_to(DeleteRangeResponse { header, ..response }))
            }
            (_, response) => unreachable!("unexpected response to a deletion: {response:?}"),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let connection = connection(&request);
        let caller = caller(&request);
        let request = request.into_inner();
        store::check_txn(&request, self.txn_ops_max).map_err(rejected)?;
        let (permit, response) = if store::reads_only(&request) {
            if !store::serializable(&request) {
                self.node.barrier().await?;
            }
            self.reader.permit_txn(&caller, &request).map_err(rejected)?;
            let is_long = self.reader.is_long_txn(&request);
            let estimated = request.clone();
            let estimate_size = move |reader: &Reader| reader.estimate_txn_bytes(&estimated);
            let read = move |reader: &Reader| reader.txn(&caller, &request);
            self.read(&connection, is_long, estimate_size, read).await?
        } else {
            let kib = response_memory::txn_kib(&request);
            match self.write(&connection, caller, Kind::Txn(request), kib).await? {
                (permit, CommandResponse::Txn(response)) => (permit, response),
                (_, response) => unreachable!("unexpected response to a transaction: {response:?}"),
            }
        };
        let header = self.complete_header(response.header);
        Ok(permit.attach_to(TxnResponse { header, ..response }))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let request = request.into_inner();
        let revision = request.revision;
        let physical = request.physical;
        match self.node.propose(Kind::Compact(request)).await? {
            CommandResponse::Compact(response) => {
                if physical && !self.reader.wait_cleaned(revision).await {
                    return Err(status::stopped());
                }
                let header = self.complete_header(response.header);
                Ok(Response::new(CompactionResponse { header }))
            }
            response => unreachable!("unexpected response to a compaction: {response:?}"),
        }
    }
}

/// The outcome of one attempt to read within the memory budget.
enum ReadAttempt<T> {
    Done(MemoryPermit, T),
    /// Nothing was read, because this many bytes must be reserved first.
    NeedsMemory(u64),
}

impl Api {
    /// Reserves memory for the response, waiting if necessary, and then runs `read`.
    /// `estimate_size` returns the number of bytes to reserve.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        connection: &Connection,
        is_long: bool,
        estimate_size: impl Fn(&Reader) -> u64 + Send + Sync + 'static,
        read: impl Fn(&Reader) -> Result<T, Rejection> + Send + Sync + 'static,
    ) -> Result<(MemoryPermit, T), Status> {
        let budget = &connection.response_budget;
        let work = Arc::new((estimate_size, read));
        let mut permit = None::<MemoryPermit>;
        loop {
            let reader = self.reader.clone();
            let task_budget = budget.clone();
            let work = Arc::clone(&work);
            let attempt = self.work.read(connection.origin, is_long, move || {
                let (estimate_size, read) = &*work;
                // The store may have grown while this request waited for memory.
                let bytes = estimate_size(&reader);
                let sufficient = permit.filter(|permit| permit.suffices(bytes));
                match sufficient.or_else(|| task_budget.try_take(bytes)) {
                    // The permit is held until the read finishes, even if the client has canceled
                    // the request.
                    Some(permit) => Ok(ReadAttempt::Done(permit, read(&reader)?)),
                    None => Ok(ReadAttempt::NeedsMemory(bytes)),
                }
            });
            match attempt.await? {
                ReadAttempt::Done(permit, result) => return Ok((permit, result)),
                ReadAttempt::NeedsMemory(bytes) => permit = Some(budget.take(bytes).await?),
            }
        }
    }
}

/// Returns the connection of a request.
pub(super) fn connection<T>(request: &Request<T>) -> Connection {
    Connection::from_extensions(request.extensions()).clone()
}
