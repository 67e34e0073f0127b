//! The Election service.

use std::sync::Arc;

use futures_util::stream::BoxStream;
use littleraft_api::election::election_server::Election;
use littleraft_api::election::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use littleraft_api::etcdserverpb::request_op::Request as Op;
use littleraft_api::etcdserverpb::{PutRequest, ResponseHeader, TxnRequest};
use littleraft_api::mvccpb::KeyValue;
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::callers::caller;
use super::kv::connection;
use super::revocation::while_permitted;
use super::wait_queue::{QueueTicket, created_at, oldest, op};
use super::{Api, requires_leader};
use crate::command::Caller;
use crate::status::rejected;
use crate::store::EventFilter;
use crate::watch::EventFollower;

/// The Election service. Its streams outlive the requests that open them, and a client may cancel
/// its request while waiting to be elected.
pub struct Elections(pub Arc<Api>);

#[tonic::async_trait]
impl Election for Elections {
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let caller = caller(&request);
        let CampaignRequest { name, lease, value } = request.into_inner();
        let ticket =
            QueueTicket::enter(&self.0, caller.clone(), &name, lease, value.clone()).await?;
        let leader = LeaderKey {
            name: name.clone(),
            key: ticket.key.clone(),
            rev: ticket.created,
            lease: ticket.lease,
        };
        // A client that campaigns again may have a new value.
        if ticket.existing.as_ref().is_some_and(|previous| previous.value != value) {
            self.0.proclaim(&caller, &leader, value).await?;
        }
        ticket.wait(&name).await?;
        let header = ticket.header;
        ticket.keep();
        Ok(Response::new(CampaignResponse { header, leader: Some(leader) }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let caller = caller(&request);
        let ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(no_leader_key)?;
        let header = self.0.proclaim(&caller, &leader, value).await?;
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let connection = connection(&request);
        let caller = caller(&request);
        let name = request.into_inner().name;
        self.0.node.barrier().await?;
        self.0.hub.check_permission(&caller, &queue(&name)).map_err(rejected)?;
        let (leader, revision) = self.0.find_first(oldest(&name)).await?;
        let kv = leader.ok_or_else(|| Status::unknown("election: no leader"))?;
        let permit = connection.response_budget.take_at_once(kv.key.len() + kv.value.len())?;
        Ok(permit.attach_to(LeaderResponse { header: Some(self.0.header(revision)), kv: Some(kv) }))
    }

    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let termination = self.0.terminator.wait(requires_leader(request.metadata().as_ref()));
        let caller = caller(&request);
        let name = request.into_inner().name;
        self.0.node.barrier().await?;
        let keys = queue(&name);
        self.0.hub.check_permission(&caller, &keys).map_err(rejected)?;
        let (responses, receiver) = channel(1);
        let api = Arc::clone(&self.0);
        tokio::spawn(async move {
            tokio::select! {
                () = responses.closed() => {}
                status = termination => drop(responses.send(Err(status)).await),
                Err(status) = api.observe(&name, &responses) => {
                    drop(responses.send(Err(status)).await);
                }
            }
        });
        let leaders = ReceiverStream::new(receiver);
        Ok(Response::new(while_permitted(leaders, &self.0.reader, caller, move |granted| {
            granted.read(&keys.key, &keys.range_end)
        })))
    }

    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        let caller = caller(&request);
        let leader = request.into_inner().leader.ok_or_else(no_leader_key)?;
        let header = self.0.leave_queue(&caller, &leader.key, leader.rev).await?;
        Ok(Response::new(ResignResponse { header }))
    }
}

/// An uninhabited success type, because observing an election ends only with an error.
enum Never {}

impl Api {
    /// Updates a candidate's value, provided that its key still exists.
    async fn proclaim(
        &self,
        caller: &Caller,
        leader: &LeaderKey,
        value: bytes::Bytes,
    ) -> Result<Option<ResponseHeader>, Status> {
        self.check_space()?;
        let put = PutRequest {
            key: leader.key.clone(),
            value,
            lease: leader.lease,
            ..PutRequest::default()
        };
        let proclaim = TxnRequest {
            compare: vec![created_at(&leader.key, leader.rev)],
            success: vec![op(Op::RequestPut(put))],
            failure: Vec::new(),
        };
        let proclaimed = self.run_txn(caller, proclaim).await?;
        if proclaimed.succeeded {
            Ok(proclaimed.header)
        } else {
            Err(Status::unknown("election: not leader"))
        }
    }

    /// Streams every change of the leader or its value.
    async fn observe(
        &self,
        name: &[u8],
        responses: &Sender<Result<LeaderResponse, Status>>,
    ) -> Result<Never, Status> {
        'leaders: loop {
            let (leader, revision) = self.find_first(oldest(name)).await?;
            let Some(leader) = leader else {
                let any_put = EventFilter { deletions: false, ..queue(name) };
                EventFollower::new(&self.hub, any_put, revision + 1).next().await?;
                continue;
            };
            let mut follower =
                EventFollower::new(&self.hub, EventFilter::key(leader.key.clone()), revision + 1);
            self.send_leader(leader, revision, responses).await;
            // Watch the leader's key until it is deleted. If the next event has been compacted,
            // look up the leader again.
            while let Some(events) = follower.next().await? {
                for kv in events.into_iter().filter_map(|event| event.kv) {
                    if kv.version == 0 {
                        continue 'leaders;
                    }
                    let revision = kv.mod_revision;
                    self.send_leader(kv, revision, responses).await;
                }
            }
        }
    }

    async fn send_leader(
        &self,
        leader: KeyValue,
        revision: i64,
        responses: &Sender<Result<LeaderResponse, Status>>,
    ) {
        let response = LeaderResponse { header: Some(self.header(revision)), kv: Some(leader) };
        // If the observer has disconnected, the caller cancels this future.
        drop(responses.send(Ok(response)).await);
    }
}

/// Returns a filter for the keys of all candidates.
fn queue(name: &[u8]) -> EventFilter {
    let oldest = oldest(name);
    EventFilter { range_end: oldest.range_end, ..EventFilter::key(oldest.key) }
}

fn no_leader_key() -> Status {
    Status::unknown("\"leader\" field must be provided")
}
