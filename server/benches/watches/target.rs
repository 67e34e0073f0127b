//! A server under test and its clients.

use std::path::Path;

use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::watch_client::WatchClient;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use littleraft_launcher::{Addresses, Product, Server};
use tokio_stream::once;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::common::connect;

/// A single-member cluster.
pub struct Target {
    pub name: &'static str,
    server: Server,
    pub member: Addresses,
}

impl Target {
    pub fn start(product: &Product, parent: &Path) -> Self {
        let member = Addresses::free();
        Self {
            name: product.name,
            server: Server::start(product, member, &[member], parent),
            member,
        }
    }

    pub async fn kv(&self) -> KvClient<Channel> {
        KvClient::new(connect(self.member).await)
    }

    pub async fn watch_client(&self) -> WatchClient<Channel> {
        WatchClient::new(connect(self.member).await)
    }

    /// Returns the resident memory of the process.
    pub fn memory_mib(&self) -> f64 {
        self.server.process().memory() as f64 / f64::from(1 << 20)
    }
}

/// Watches a range, and returns once the watch is established.
pub async fn watch(
    mut client: WatchClient<Channel>,
    (key, range_end): (String, String),
) -> Streaming<WatchResponse> {
    let create = RequestUnion::CreateRequest(WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..WatchCreateRequest::default()
    });
    let request_union = Some(create);
    // The request stream must end, because dropping the responses would otherwise not cancel the
    // watch, and each round would add to the watchers of the previous rounds.
    let requests = once(WatchRequest { request_union });
    let responses = client.watch(requests).await.expect("watch should succeed");
    let mut responses = responses.into_inner();
    responses.message().await.expect("watch should succeed");
    responses
}
