//! Clients that leave large responses unread must not block other reads, and the server must
//! eventually free the memory used by those responses.

use std::time::Duration;

use axum::http::uri::PathAndQuery;
use littleraft_api::etcdserverpb::request_op::Request as Op;
use littleraft_api::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
};
use tokio::task::JoinSet;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

use crate::common::Server;
use crate::concurrency::block_on;

/// The responses total 1.3 GiB, which exceeds the 1 GiB limit.
const CLIENTS: usize = 45;
const MEGABYTES: usize = 30;

fn all() -> RangeRequest {
    RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() }
}

/// Returns a client with a flow-control window of zero, so that the server cannot send messages.
async fn zero_window_client(server: &Server) -> Grpc<Channel> {
    let endpoint = Channel::from_shared(server.client_url.clone()).expect("URL should be valid");
    let endpoint = endpoint.initial_stream_window_size(0);
    Grpc::new(endpoint.connect().await.expect("server should accept connections"))
}

async fn send_request(
    mut client: Grpc<Channel>,
    request: RangeRequest,
) -> Streaming<RangeResponse> {
    client.ready().await.expect("channel should be ready");
    let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
    let codec = ProstCodec::<RangeRequest, RangeResponse>::default();
    // A streaming call returns as soon as the response headers arrive.
    let response = client.server_streaming(Request::new(request), path, codec);
    response.await.expect("request should succeed").into_inner()
}

#[test]
fn unread_responses_do_not_block_other_reads() {
    let server = Server::single();
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..MEGABYTES {
            let put = PutRequest {
                key: format!("key{number}").into(),
                value: vec![b'x'; 1 << 20].into(),
                ..PutRequest::default()
            };
            kv.put(put).await.expect("write should succeed");
        }
        let mut unread = Vec::new();
        for _ in 0..CLIENTS {
            unread.push(send_request(zero_window_client(&server).await, all()).await);
        }
        let read = kv.range(all()).await.expect("read should not be blocked");
        assert_eq!(read.into_inner().kvs.len(), MEGABYTES);
    });
}

/// At most 1 GiB of responses may be pending across all connections. Once this limit is reached, a
/// new response is delayed until a pending response has been left unread for ten seconds.
#[test]
fn single_key_responses_count_toward_global_limit() {
    let server = Server::single();
    block_on(async {
        let put = PutRequest {
            key: "key".into(),
            value: vec![b'x'; 1 << 20].into(),
            ..PutRequest::default()
        };
        server.kv().await.put(put).await.expect("write should succeed");
        let key = RangeRequest { key: "key".into(), ..RangeRequest::default() };
        let mut unread = Vec::new();
        let started_at = std::time::Instant::now();
        for _ in 0..11 {
            let client = zero_window_client(&server).await;
            for _ in 0..100 {
                unread.push(send_request(client.clone(), key.clone()).await);
            }
        }
        assert!(started_at.elapsed().as_secs() >= 10, "no request was delayed");
    });
}

#[cfg(target_os = "linux")]
#[test]
fn memory_is_released_after_a_peak() {
    let server = Server::single();
    block_on(async {
        let mut kv = server.kv().await;
        for batch in 0..150 {
            let puts = (0..100).map(|number| PutRequest {
                key: format!("key{batch}/{number}").into(),
                value: vec![b'x'; 2048].into(),
                ..PutRequest::default()
            });
            let puts = puts.map(|put| RequestOp { request: Some(Op::RequestPut(put)) });
            let txn = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
            kv.txn(txn).await.expect("write should succeed");
        }
        let before = server.memory();
        let mut reads = JoinSet::new();
        for _ in 0..40 {
            let mut kv = server.kv().await;
            reads.spawn(async move { kv.range(all()).await.expect("read should succeed") });
        }
        let mut peak = 0;
        while reads.join_next().await.is_some() {
            peak = server.memory().max(peak);
        }
        let limit = before + (peak - before) / 8;
        while server.memory() > limit {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
}
