//! Expensive reads of the keys with the prefix `many/`.

use littleraft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use tokio::task::JoinSet;

use crate::common::Server;

/// The number of concurrent reads, which exceeds the number of server threads that handle client
/// requests.
const READS: usize = 8;

pub fn put(key: String) -> PutRequest {
    PutRequest { key: key.into(), value: "value".into(), ..PutRequest::default() }
}

/// Reads all keys sorted by value, both with plain range requests and inside transactions. The
/// responses are small, so that the work is done by the server rather than the client.
pub async fn sort(server: &Server) {
    let mut reads = JoinSet::new();
    for number in 0..READS {
        let mut kv = server.kv().await;
        let request = RangeRequest {
            key: "many/".into(),
            range_end: "many0".into(),
            limit: 1,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Value.into(),
            ..RangeRequest::default()
        };
        let txn = TxnRequest {
            success: vec![RequestOp { request: Some(Request::RequestRange(request.clone())) }],
            ..TxnRequest::default()
        };
        reads.spawn(async move {
            match number % 2 {
                0 => drop(kv.range(request).await.expect("read should succeed")),
                _ => drop(kv.txn(txn).await.expect("read should succeed")),
            }
        });
    }
    reads.join_all().await;
}
