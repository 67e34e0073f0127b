//! The KV service.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use little_raft_api::etcdserverpb::kv_server::Kv;
use little_raft_api::etcdserverpb::range_request::SortTarget;
use little_raft_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::callers::caller;
use super::{Api, range_stream};
use crate::command::Caller;
use crate::command::command::Kind;
use crate::port::connections::Connection;
use crate::port::unread::{self, Taken};
use crate::status::{self, refused};
use crate::store::{self, Answer, Page, Reader, Refusal};
use crate::work::Origin;

/// The longest pause after a long command. The command may have taken long only because it waited for a leader.
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[tonic::async_trait]
impl Kv for Api {
    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        let (connection, caller) = (connection(&request), caller(&request));
        let request = self.admit(request)?;
        store::check_range(&request).map_err(refused)?;
        if !request.serializable {
            self.engine.barrier().await?;
        }
        let (taken, (page, revision)) = if request.range_end.is_empty() {
            let taken = connection.unread.take_for_keys(unread::key_kib(true)).await;
            let read = self.reader.range_for(&caller, &request);
            (taken, read.map_err(refused)?)
        } else {
            let auth = self.reader.auth();
            let rights = auth.rights(&caller).map_err(refused)?;
            rights
                .read(&request.key, &request.range_end)
                .map_err(refused)?;
            let is_long = self.reader.is_long_range(&request);
            let weighed = request.clone();
            let weigh = move |reader: &Reader| reader.weigh(&weighed);
            let read = move |reader: &Reader| reader.range_for(&caller, &request);
            self.read(&connection, is_long, weigh, read).await?
        };
        let Page { kvs, more, count } = page;
        Ok(taken.until_read(RangeResponse {
            header: Some(self.header(revision)),
            kvs,
            more,
            count,
        }))
    }

    type RangeStreamStream = range_stream::Pieces;

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let is_by_key = request.get_ref().sort_target == SortTarget::Key as i32;
        if !is_by_key && store::check_range_stream(request.get_ref()).is_ok() {
            // The first key is known only when all are sorted.
            return Ok(self.range(request).await?.map(range_stream::whole));
        }
        let (connection, caller) = (connection(&request), caller(&request));
        let request = self.admit(request)?;
        store::check_range_stream(&request).map_err(refused)?;
        if !request.serializable {
            self.engine.barrier().await?;
        }
        // Only one piece of it is in memory.
        let taken = connection.unread.take(store::PIECE_BYTES as u64).await?;
        let range = self.reader.range_stream(&caller, request);
        let range = range.map_err(refused)?;
        let header = self.header(range.revision());
        let pieces = range_stream::pieces(range, header, Arc::clone(&self.work), connection.origin);
        Ok(taken.until_read(pieces))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let (connection, caller) = (connection(&request), caller(&request));
        let request = self.admit(request)?;
        store::check_put(&request).map_err(refused)?;
        self.check_quota(store::put_cost(&request))?;
        let kib = unread::key_kib(request.prev_kv);
        match self
            .write(&connection, caller, Kind::Put(request), Some(kib))
            .await?
        {
            (taken, Answer::Put(response)) => {
                let header = self.complete(response.header);
                Ok(taken.until_read(PutResponse { header, ..response }))
            }
            (_, answer) => unreachable!("a put answers as one: {answer:?}"),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let (connection, caller) = (connection(&request), caller(&request));
        let request = self.admit(request)?;
        store::check_delete_range(&request).map_err(refused)?;
        let kib = unread::range_kib(request.prev_kv, &request.range_end);
        let command = Kind::DeleteRange(request);
        match self.write(&connection, caller, command, kib).await? {
            (taken, Answer::DeleteRange(response)) => {
                let header = self.complete(response.header);
                Ok(taken.until_read(DeleteRangeResponse { header, ..response }))
            }
            (_, answer) => unreachable!("a deletion answers as one: {answer:?}"),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let (connection, caller) = (connection(&request), caller(&request));
        let request = self.admit(request)?;
        store::check_txn(&request, self.txn_ops_max).map_err(refused)?;
        let (taken, response) = if store::reads_only(&request) {
            if !store::serializable(&request) {
                self.engine.barrier().await?;
            }
            self.reader.permit_txn(&caller, &request).map_err(refused)?;
            let is_long = self.reader.is_long_txn(&request);
            let weighed = request.clone();
            let weigh = move |reader: &Reader| reader.weigh_txn(&weighed);
            let read = move |reader: &Reader| reader.txn(&caller, &request);
            self.read(&connection, is_long, weigh, read).await?
        } else {
            self.check_quota(store::txn_cost(&request))?;
            let kib = unread::txn_kib(&request);
            match self
                .write(&connection, caller, Kind::Txn(request), kib)
                .await?
            {
                (taken, Answer::Txn(response)) => (taken, response),
                (_, answer) => unreachable!("a transaction answers as one: {answer:?}"),
            }
        };
        let header = self.complete(response.header);
        Ok(taken.until_read(TxnResponse { header, ..response }))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let request = self.admit(request)?;
        let (revision, physical) = (request.revision, request.physical);
        match self.engine.propose(Kind::Compact(request)).await? {
            Answer::Compact(response) => {
                if physical && !self.reader.wait_cleaned(revision).await {
                    return Err(status::stopped());
                }
                let header = self.complete(response.header);
                Ok(Response::new(CompactionResponse { header }))
            }
            answer => unreachable!("a compaction answers as one: {answer:?}"),
        }
    }
}

impl Api {
    /// Carries out a put, a deletion or a transaction. Its answer takes `kib` KiB; without that number, it is weighed.
    async fn write(
        &self,
        connection: &Connection,
        caller: Caller,
        command: Kind,
        kib: Option<u32>,
    ) -> Result<(Taken, Answer), Status> {
        self.permit(&caller, &command).await?;
        let is_long = self.reader.is_long_command(&command);
        let taken = match kib {
            Some(kib) => connection.unread.take_for_keys(kib).await,
            None => {
                let weighed = command.clone();
                let weigh = move |reader: &Reader| reader.weigh_command(&weighed);
                self.read(connection, is_long, weigh, |_| Ok(())).await?.0
            }
        };
        let answer = match is_long {
            true => self.propose_long(connection.origin, caller, command).await,
            false => self.engine.propose_for(caller, command).await,
        };
        Ok((taken, answer?))
    }

    /// Checks the rights to a command before it costs anything.
    async fn permit(&self, caller: &Caller, command: &Kind) -> Result<(), Status> {
        // A caller has no name while rights don't count.
        if caller.user.is_empty() || self.reader.permit(caller, command).is_ok() {
            return Ok(());
        }
        // The right may have been granted through another member just now.
        self.engine.barrier().await?;
        self.reader.permit(caller, command).map_err(refused)
    }

    /// Proposes a command that takes long to apply. The next such command waits for as long again, so that other commands get half of the
    /// time. That also holds if the caller leaves, since the command stays in the log.
    async fn propose_long(
        &self,
        origin: Origin,
        caller: Caller,
        command: Kind,
    ) -> Result<Answer, Status> {
        let turn = self.work.long_commands.turn(origin).await;
        let (engine, (answer, answered)) = (self.engine.clone(), oneshot::channel());
        tokio::spawn(async move {
            let begun = Instant::now();
            // Nobody takes the answer if the caller has left.
            drop(answer.send(engine.propose_for(caller, command).await));
            tokio::time::sleep(begun.elapsed().min(PAUSE_MAX)).await;
            drop(turn);
        });
        answered.await.map_err(|_| status::stopped())?
    }

    /// Reads an answer once there is room for as many bytes as `weigh` returns.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        connection: &Connection,
        is_long: bool,
        weigh: impl Fn(&Reader) -> u64 + Send + Sync + 'static,
        read: impl Fn(&Reader) -> Result<T, Refusal> + Send + Sync + 'static,
    ) -> Result<(Taken, T), Status> {
        let room = &connection.unread;
        let (work, mut taken) = (Arc::new((weigh, read)), None::<Taken>);
        loop {
            let (reader, room_now, work) = (self.reader.clone(), room.clone(), Arc::clone(&work));
            let done = self.work.read(connection.origin, is_long, move || {
                let (weigh, read) = &*work;
                // The store may have grown while this request waited for room.
                let bytes = weigh(&reader);
                let suffices = taken.filter(|taken| taken.suffices(bytes));
                match suffices.or_else(|| room_now.try_take(bytes)) {
                    // The room is taken until the read has ended, even if the client has cancelled it.
                    Some(taken) => Ok(Ok((taken, read(&reader)?))),
                    None => Ok(Err(bytes)),
                }
            });
            match done.await? {
                Ok(done) => return Ok(done),
                Err(bytes) => taken = Some(room.take(bytes).await?),
            }
        }
    }
}

/// Returns the connection of a request.
pub(super) fn connection<T>(request: &Request<T>) -> Connection {
    Connection::of(request.extensions()).clone()
}

impl Api {
    /// Refuses a request that may grow the store beyond its quota.
    fn check_quota(&self, cost_bytes: u64) -> Result<(), Status> {
        if cost_bytes == 0 {
            return Ok(());
        }
        let exceeded = self.exceeds(cost_bytes);
        let refused_bytes = if exceeded { cost_bytes } else { 0 };
        let refused_before = self.refused_bytes.swap(refused_bytes, Ordering::Relaxed);
        if exceeded && refused_before == 0 {
            tracing::warn!(
                bytes = self.reader.quota_bytes(),
                quota_bytes = self.quota_bytes,
                "nothing more is stored: delete keys and compact, or raise --quota-backend-bytes"
            );
        }
        match exceeded {
            true => Err(refused(Refusal::NoSpace)),
            false => Ok(()),
        }
    }

    /// Refuses what needs a little space if there is none.
    pub(super) fn check_space(&self) -> Result<(), Status> {
        self.check_quota(store::put_cost(&PutRequest::default()))
    }

    fn exceeds(&self, cost_bytes: u64) -> bool {
        self.reader.quota_bytes() + cost_bytes > self.quota_bytes || self.reader.is_full()
    }

    /// Returns whether there is no space for the smallest put, or for the one that was refused last.
    pub(super) fn is_out_of_space(&self) -> bool {
        let refused_bytes = self.refused_bytes.load(Ordering::Relaxed);
        let smallest = store::put_cost(&PutRequest::default());
        self.exceeds(refused_bytes.max(smallest))
    }

    /// Returns whether a put was refused for want of space, and none was stored since; or whether the next one would be.
    pub(super) fn has_alarm(&self) -> bool {
        self.refused_bytes.load(Ordering::Relaxed) > 0 || self.is_out_of_space()
    }
}
