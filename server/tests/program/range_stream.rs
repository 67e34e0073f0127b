//! `RangeStream`, which returns a range in chunks and was added in etcd 3.7.

use std::time::Duration;

use littleraft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest};
use tokio::time::timeout;
use tonic::Code;

use crate::common::Server;
use crate::common::timeouts::block_on;

const TIMEOUT: Duration = Duration::from_secs(1);

fn all() -> RangeRequest {
    RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() }
}

#[test]
fn only_last_chunk_has_a_header() {
    let server = Server::single();
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..10 {
            let put = PutRequest {
                key: format!("key{number}").into(),
                value: vec![b'x'; 100_000].into(),
                ..PutRequest::default()
            };
            kv.put(put).await.expect("write should succeed");
        }
        let expected = kv.range(all()).await.expect("read should succeed").into_inner();
        let stream = kv.range_stream(all()).await.expect("stream should start");
        let mut stream = stream.into_inner();
        let mut kvs = Vec::new();
        let mut headers = Vec::new();
        while let Some(chunk) = stream.message().await.expect("stream should continue") {
            let chunk = chunk.range_response.expect("chunk should contain a range");
            kvs.extend(chunk.kvs);
            headers.push(chunk.header);
        }
        assert!(kvs == expected.kvs);
        assert_eq!(headers, [None, None, None, expected.header]);
    });
}

/// As in etcd, a request with a sort target but no sort order is sorted in ascending order.
#[test]
fn sort_target_without_order_sorts_ascending() {
    let server = Server::single();
    block_on(async {
        let mut kv = server.kv().await;
        for (key, value) in [("a", "3"), ("b", "1"), ("c", "2")] {
            let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
            kv.put(put).await.expect("write should succeed");
        }
        let by_value = RangeRequest { sort_target: SortTarget::Value.into(), ..all() };
        let stream = kv.range_stream(by_value).await.expect("stream should start");
        let mut stream = stream.into_inner();
        let chunk = stream.message().await.expect("stream should continue");
        let chunk = chunk.and_then(|chunk| chunk.range_response);
        let chunk = chunk.expect("chunk should contain a range");
        let keys: Vec<_> = chunk.kvs.iter().map(|kv| &kv.key[..]).collect();
        assert_eq!(keys, [b"b", b"c", b"a"]);
        assert_eq!((chunk.count, chunk.header.is_some()), (3, true));
        assert_eq!(stream.message().await.expect("stream should end cleanly"), None);
    });
}

#[test]
fn custom_orders_and_filters_are_rejected_like_etcd() {
    let server = Server::single();
    let order = (Code::Unimplemented, "RangeStream does not support custom sort orders");
    let filter = (Code::Unimplemented, "RangeStream does not support revision filters");
    let cases = [
        (RangeRequest { sort_order: SortOrder::Descend.into(), ..all() }, order),
        (
            RangeRequest {
                sort_order: SortOrder::Ascend.into(),
                sort_target: SortTarget::Mod.into(),
                ..all()
            },
            order,
        ),
        (RangeRequest { max_mod_revision: 7, ..all() }, filter),
        (RangeRequest { min_create_revision: 7, ..all() }, filter),
        (RangeRequest::default(), (Code::InvalidArgument, "etcdserver: key is not provided")),
        (
            RangeRequest { revision: 99, ..all() },
            (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
        ),
    ];
    block_on(async {
        let mut kv = server.kv().await;
        for (request, (code, text)) in cases {
            let rejected = kv.range_stream(request).await.expect_err("request should be rejected");
            assert_eq!((rejected.code(), rejected.message()), (code, text));
        }
        let in_order = RangeRequest { sort_order: SortOrder::Ascend.into(), ..all() };
        kv.range_stream(in_order).await.expect("default order should be accepted");
    });
}

/// The streams would return 5 GB in total.
#[cfg(target_os = "linux")]
#[test]
fn unread_streams_use_little_memory_and_block_nothing() {
    let server = Server::single_with_long_timeout(&[]);
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..50 {
            let put = PutRequest {
                key: format!("key{number}").into(),
                value: vec![b'x'; 1 << 20].into(),
                ..PutRequest::default()
            };
            kv.put(put).await.expect("write should succeed");
        }
        let before = server.memory();
        let mut other = server.kv().await;
        let mut unread = Vec::new();
        for _ in 0..100 {
            let opened = timeout(TIMEOUT, other.range_stream(all())).await;
            // Opening further streams blocks once the connection has too much unread data.
            let Ok(opened) = opened else { break };
            unread.push(opened.expect("stream should start"));
        }
        kv.range(all()).await.expect("read should not be blocked");
        let more = server.memory().saturating_sub(before);
        println!("{} streams: {} MiB of additional memory", unread.len(), more >> 20);
        assert!(more < 300 << 20, "{} MiB of additional memory", more >> 20);
    });
}
