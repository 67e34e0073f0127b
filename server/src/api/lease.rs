//! The Lease service.

use std::sync::Arc;

use futures_util::StreamExt;
use littleraft_api::etcdserverpb::lease_server::Lease;
use littleraft_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::callers::caller;
use super::kv::connection;
use super::{Api, random, requires_leader};
use crate::command::Caller;
use crate::command::command::Kind;
use crate::status::rejected;
use crate::store::{CommandResponse, LeaseTime, Reader};

/// The maximum number of leases renewed in one leader query.
const BATCH_SIZE_MAX: usize = 1000;

/// The Lease service. Its streams outlive the requests that open them.
pub struct Leases(pub Arc<Api>);

#[tonic::async_trait]
impl Lease for Leases {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let request = request.into_inner();
        self.0.grant(request).await.map(Response::new)
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let caller = caller(&request);
        let revoke = Kind::LeaseRevoke(request.into_inner());
        self.0.check_permission(&caller, &revoke).await?;
        match self.0.node.propose_for(caller, revoke).await? {
            CommandResponse::LeaseRevoke(response) => {
                let header = self.0.complete_header(response.header);
                Ok(Response::new(LeaseRevokeResponse { header }))
            }
            response => unreachable!("unexpected response to a revocation: {response:?}"),
        }
    }

    type LeaseKeepAliveStream = ReceiverStream<Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let caller = caller(&request);
        let termination = self.0.terminator.wait(requires_leader(request.metadata().as_ref()));
        let requests = request.into_inner();
        let (responses, receiver) = channel(1);
        let api = Arc::clone(&self.0);
        tokio::spawn(async move {
            tokio::select! {
                _ = keep_alive(api, caller, requests, &responses) => {}
                status = termination => drop(responses.send(Err(status)).await),
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let connection = connection(&request);
        let caller = caller(&request);
        let LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        self.0.node.barrier().await?;
        if keys {
            self.0.reader.permit_keys(&caller, id).map_err(rejected)?;
        }
        let header = Some(self.0.header(self.0.reader.revision()));
        let times = self.0.node.lease_times(vec![id], false).await?;
        let (Some((lease, attached_keys)), Some(time @ LeaseTime { granted: 1.., .. })) =
            (self.0.reader.lease(id, keys), times.first())
        else {
            return Ok(Response::new(LeaseTimeToLiveResponse {
                header,
                id,
                ttl: -1,
                ..LeaseTimeToLiveResponse::default()
            }));
        };
        let bytes = attached_keys.iter().map(|key| key.len()).sum();
        let permit = connection.response_budget.take_at_once(bytes)?;
        Ok(permit.attach_to(LeaseTimeToLiveResponse {
            header,
            id,
            ttl: time.remaining,
            granted_ttl: lease.ttl,
            keys: attached_keys,
        }))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let connection = connection(&request);
        let caller = caller(&request);
        self.0.node.barrier().await?;
        let list = move |reader: &Reader| {
            reader.permit_all_leases(&caller)?;
            Ok(reader.leases())
        };
        let is_long = self.0.reader.has_many_leases();
        let listed = self.0.read(&connection, is_long, Reader::estimate_lease_list_bytes, list);
        let (permit, ids) = listed.await?;
        Ok(permit.attach_to(LeaseLeasesResponse {
            header: Some(self.0.header(self.0.reader.revision())),
            leases: ids.into_iter().map(|id| LeaseStatus { id }).collect(),
        }))
    }
}

/// Serves a keep-alive stream until the client closes it or an error occurs. Pending requests are
/// batched into one leader query.
async fn keep_alive(
    api: Arc<Api>,
    caller: Caller,
    requests: Streaming<LeaseKeepAliveRequest>,
    responses: &Sender<Result<LeaseKeepAliveResponse, Status>>,
) -> Option<()> {
    let mut requests = requests.ready_chunks(BATCH_SIZE_MAX);
    loop {
        let batch = requests.next().await?.into_iter().map_while(Result::ok);
        let ids: Vec<_> = batch.map(|request| request.id).collect();
        if let Err(rejection) = api.reader.permit_renewals(&caller, &ids) {
            return responses.send(Err(rejected(rejection))).await.ok();
        }
        // As in etcd, the response header reflects the state before the lease is renewed.
        let header = Some(api.header(api.reader.revision()));
        let times = match api.node.lease_times(ids.clone(), true).await {
            Ok(times) => times,
            Err(status) => return responses.send(Err(status)).await.ok(),
        };
        for (id, time) in ids.into_iter().zip(times) {
            let response = LeaseKeepAliveResponse { header, id, ttl: time.granted };
            responses.send(Ok(response)).await.ok()?;
        }
    }
}

impl Api {
    /// Grants a lease, generating an ID if the request has none.
    pub(super) async fn grant(
        &self,
        mut request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        self.check_space()?;
        if request.id == 0 {
            request.id = random_id()?;
        }
        match self.node.propose(Kind::LeaseGrant(request)).await? {
            CommandResponse::LeaseGrant(response) => {
                Ok(LeaseGrantResponse { header: self.complete_header(response.header), ..response })
            }
            response => unreachable!("unexpected response to a lease grant: {response:?}"),
        }
    }
}

/// Returns a random positive lease ID. The ID must be unpredictable, because any client that has
/// the ID can keep the lease alive.
fn random_id() -> Result<i64, Status> {
    let random = u64::from_le_bytes(random::bytes()?);
    Ok((random >> 1).max(1) as i64)
}
