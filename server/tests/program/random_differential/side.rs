//! One of the two servers that run a scenario.

use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::{LeaseLeasesRequest, RangeRequest};
use tonic::Response;
use tonic::transport::Channel;

use super::listener::Listener;
use super::step::Step;
use crate::common::Server;
use crate::transcript::Transcript;

pub struct Side {
    kv: KvClient<Channel>,
    lease: LeaseClient<Channel>,
    listener: Listener,
}

impl Side {
    pub async fn new(server: &Server) -> Self {
        let channel = server.channel().await;
        // Watches use separate connections, because unread responses block a connection.
        let others = [server.channel().await, server.channel().await];
        Self {
            kv: KvClient::new(channel.clone()),
            lease: LeaseClient::new(channel),
            listener: Listener::new(others).await,
        }
    }

    pub async fn newest(&mut self) -> i64 {
        let any = RangeRequest { key: "\0".into(), ..RangeRequest::default() };
        let response = self.kv.range(any).await.expect("read should succeed").into_inner();
        response.header.expect("response should have a header").revision
    }

    /// Waits until all watches have caught up, and returns their new events.
    pub async fn sync_watches(&mut self) -> Vec<String> {
        let newest = self.newest().await;
        self.listener.sync_watches(newest).await
    }

    /// Returns the responses to a step, without the fields that differ between servers.
    pub async fn responses(&mut self, step: Step) -> Vec<String> {
        let mut transcript = Transcript::default();
        match step {
            Step::Range(request) => transcript.record("range", self.kv.range(request).await),
            Step::Put(request) => transcript.record("put", self.kv.put(request).await),
            Step::Delete(request) => {
                transcript.record("delete", self.kv.delete_range(request).await)
            }
            Step::Txn(request) => transcript.record("txn", self.kv.txn(request).await),
            Step::Compact(request) => {
                // Whether a compaction cancels a lagging watch is nondeterministic, so wait for all
                // watches to catch up first.
                transcript.responses = self.sync_watches().await;
                self.listener.end_silent().await;
                let compacted = self.kv.compact(request).await;
                if compacted.is_ok() {
                    self.listener.note_compaction(request.revision);
                }
                transcript.record("compact", compacted);
            }
            Step::Grant(request) => {
                transcript.record("grant", self.lease.lease_grant(request).await)
            }
            Step::Revoke(request) => {
                transcript.record("revoke", self.lease.lease_revoke(request).await)
            }
            Step::KeepAlive(request) => {
                let request = tokio_stream::iter([request]);
                let renewals = self.lease.lease_keep_alive(request).await;
                let mut renewals = renewals.expect("request should succeed").into_inner();
                transcript.record("keep alive", renewals.message().await.map(Response::new));
            }
            Step::TimeToLive(request) => {
                let mut remaining = self.lease.lease_time_to_live(request).await;
                if let Ok(remaining) = &mut remaining {
                    let remaining = remaining.get_mut();
                    remaining.ttl = remaining.ttl.min(0);
                    // etcd returns the keys in arbitrary order.
                    remaining.keys.sort_unstable();
                }
                transcript.record("time to live", remaining);
            }
            Step::Leases => {
                let mut leases = self.lease.lease_leases(LeaseLeasesRequest {}).await;
                if let Ok(leases) = &mut leases {
                    // Leases are listed by expiry time, which depends on the clock.
                    leases.get_mut().leases.sort_by_key(|lease| lease.id);
                }
                transcript.record("leases", leases);
            }
            Step::Watch(request) => {
                let created = self.listener.watch(request).await;
                let created = created.ok_or_else(|| tonic::Status::unknown("no response"));
                transcript.record("watch", created.map(Response::new));
            }
            Step::Cancel(id) => {
                transcript.responses = self.sync_watches().await;
                self.listener.cancel(id).await;
            }
        }
        transcript.responses
    }
}
