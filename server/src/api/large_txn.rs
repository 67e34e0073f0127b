//! Moves very large transactions off the async worker threads. A one-megabyte request can hold
//! 100,000 operations. Decoding and validating such a request takes far longer than sending it, so
//! this work must not block the threads that serve other clients.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures_util::StreamExt;
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tonic::Status;

use super::Api;
use crate::port::connections::Connection;
use crate::port::handler::Handler;
use crate::port::request_memory::GRPC_HEADER_BYTES;
use crate::status::timed_out;

/// The path of the `Txn` method.
pub const PATH: &str = "/etcdserverpb.KV/Txn";
/// A transaction with more protobuf fields than this is considered large. A comparison counts as
/// one field and an operation counts as two.
const FIELDS_MAX: usize = 2000;
/// How long a large transaction may occupy its thread. The limit is needed because a client that
/// does not read its responses can block the transaction. Like the request timeout, it grows with a
/// very long election timeout, so that a slow cluster can still run large transactions.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

impl Api {
    /// Handles a transaction, queuing it for a blocking thread if it is large.
    pub(super) async fn dispatch_txn(
        &self,
        request: Request,
        next: &Handler,
    ) -> Result<Response, Status> {
        let origin = Connection::from_extensions(request.extensions()).origin;
        let (head, body) = request.into_parts();
        // Each frame of the body is one message.
        let message = body.into_data_stream().next().await.transpose();
        let message = message.map_err(|error| Status::from_error(error.into_inner()))?;
        let message = message.unwrap_or_default();
        let is_large = is_large(message.get(GRPC_HEADER_BYTES..).unwrap_or_default());
        let bytes = message.len();
        let response = next.run(Request::from_parts(head, Body::from(message)));
        if !is_large {
            return Ok(response.await);
        }
        let timeout = QUEUE_TIMEOUT.max(2 * self.node.status().timing.election);
        let (_caller, canceled) = oneshot::channel::<()>();
        let response = async move {
            tokio::select! {
                response = response => Ok(response),
                _ = tokio::time::timeout(timeout, canceled) => Err(timed_out()),
            }
        };
        let response = || Handle::current().block_on(response);
        self.work.decode(origin, bytes, response).await?
    }
}

/// Returns whether an encoded transaction has more than [`FIELDS_MAX`] fields, without scanning
/// beyond that limit.
fn is_large(txn: &[u8]) -> bool {
    let mut messages = vec![(Kind::Txn, txn)];
    for _ in 0..=FIELDS_MAX {
        while messages.pop_if(|(_, rest)| rest.is_empty()).is_some() {}
        let Some((kind, rest)) = messages.last_mut() else {
            return false;
        };
        match next_field(*kind, rest) {
            Ok(nested) => messages.extend(nested),
            // The message is malformed, so the full decoder will also stop here.
            Err(_) => return false,
        }
    }
    true
}

/// The message types that can contain a nested transaction.
#[derive(Clone, Copy)]
enum Kind {
    Txn,
    Operation,
}

/// Consumes one field of a message and returns its contents if they can contain a transaction.
fn next_field<'a>(
    kind: Kind,
    rest: &mut &'a [u8],
) -> Result<Option<(Kind, &'a [u8])>, DecodeError> {
    let (tag, wire_type) = decode_key(rest)?;
    let mut content = *rest;
    skip_field(wire_type, tag, rest, DecodeContext::default())?;
    // The field numbers of `success`, `failure` and `request_txn` in `rpc.proto`.
    let nested = match (kind, tag, wire_type) {
        (Kind::Txn, 2 | 3, WireType::LengthDelimited) => Kind::Operation,
        (Kind::Operation, 4, WireType::LengthDelimited) => Kind::Txn,
        _ => return Ok(None),
    };
    let length = decode_varint(&mut content)? as usize;
    Ok(Some((nested, &content[..length])))
}

#[cfg(test)]
mod tests {
    use littleraft_api::etcdserverpb::request_op::Request as Op;
    use littleraft_api::etcdserverpb::{PutRequest, TxnRequest};
    use prost::Message;

    use super::*;
    use crate::api::wait_queue::op;

    #[test]
    fn size_depends_on_operations_not_values() {
        let put =
            op(Op::RequestPut(PutRequest { value: vec![2; 500].into(), ..PutRequest::default() }));
        let plain = TxnRequest { success: vec![put; 128], ..TxnRequest::default() };
        assert!(!is_large(&plain.encode_to_vec()));
        let nested =
            TxnRequest { failure: vec![op(Op::RequestTxn(plain)); 10], ..TxnRequest::default() };
        let nested = nested.encode_to_vec();
        assert!(is_large(&nested));
        assert!(!is_large(&nested[..100]));
    }
}
