//! A client that uses a server as a set of registers, through etcd's API.

use std::time::Duration;

use bytes::Bytes;
use littleraft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest, request_op, response_op,
};
use littleraft_api::mvccpb::KeyValue;
use littleraft_history::{Call, Content};
use littleraft_launcher::client::{Client, Outcome, timed};
use tonic::Status;
use tonic::transport::Channel;

/// A written value: a number, optionally followed by padding derived from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Value(pub u64);

impl Value {
    /// Returns the value as bytes. Some values are large, so that the logs and snapshots grow.
    pub fn bytes(self) -> Bytes {
        let tail = match self.0 % 16 {
            0 => 8 << 10,
            1..4 => 200,
            _ => 0,
        };
        let mut bytes = format!("{} ", self.0).into_bytes();
        let digit = b'a' + (self.0 % 26) as u8;
        bytes.resize(bytes.len() + tail, digit);
        bytes.into()
    }

    fn read(bytes: &[u8]) -> Self {
        let number = bytes.split(|byte| *byte == b' ').next().unwrap_or_default();
        let number = std::str::from_utf8(number).ok().and_then(|text| text.parse().ok());
        let value = number.map(Self).filter(|value| value.bytes() == bytes);
        value.unwrap_or_else(|| {
            panic!("read a value that was never written: {}", bytes.escape_ascii())
        })
    }
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreResponse {
    /// The request succeeded. Contains the register's previous value, if the response includes it.
    Applied(Option<Content>),
    NotApplied,
    Unknown,
}

pub struct Store {
    kv: KvClient<Channel>,
    timeout: Duration,
}

impl Store {
    pub fn new(client: Client, timeout: Duration) -> Self {
        Self { kv: KvClient::new(client.channel()), timeout }
    }

    /// Sends a request. If `returns_previous` is set, a put returns the value that it replaced.
    pub async fn call(&mut self, key: &str, call: Call, returns_previous: bool) -> StoreResponse {
        let response = match call {
            Call::Get => self.get(key).await.map(Some),
            Call::Put { value } => self.put(key, Value(value), returns_previous).await,
            Call::CompareAndSwap { expected, value } => {
                let swapped = self.swap(key, expected, Value(value));
                swapped.await.map(Some)
            }
        };
        response.map_or_else(|status| classify_error(&status), StoreResponse::Applied)
    }

    /// Reads the local state of this server, which may be stale.
    pub async fn get_local(&mut self, key: &str) -> Result<Content, Status> {
        let request = RangeRequest { serializable: true, ..range(key) };
        let response = timed(self.timeout, self.kv.range(request)).await?;
        Ok(register_value(response.kvs.first()))
    }

    async fn get(&mut self, key: &str) -> Result<Content, Status> {
        let response = timed(self.timeout, self.kv.range(range(key))).await?;
        Ok(register_value(response.kvs.first()))
    }

    async fn put(
        &mut self,
        key: &str,
        value: Value,
        returns_previous: bool,
    ) -> Result<Option<Content>, Status> {
        let request = PutRequest { prev_kv: returns_previous, ..put(key, value) };
        let response = timed(self.timeout, self.kv.put(request)).await?;
        Ok(returns_previous.then(|| register_value(response.prev_kv.as_ref())))
    }

    async fn swap(
        &mut self,
        key: &str,
        expected: Content,
        value: Value,
    ) -> Result<Content, Status> {
        let request = TxnRequest {
            compare: vec![equals(key, expected)],
            success: vec![operation(request_op::Request::RequestPut(put(key, value)))],
            failure: vec![operation(request_op::Request::RequestRange(range(key)))],
        };
        let response = timed(self.timeout, self.kv.txn(request)).await?;
        if response.succeeded {
            return Ok(expected);
        }
        let Some(ResponseOp { response: Some(response_op::Response::ResponseRange(found)) }) =
            response.responses.first()
        else {
            panic!("expected a range response: {response:?}");
        };
        Ok(register_value(found.kvs.first()))
    }
}

fn classify_error(status: &Status) -> StoreResponse {
    match Outcome::from_error(status) {
        Outcome::Rejected | Outcome::Unsent => StoreResponse::NotApplied,
        _ => StoreResponse::Unknown,
    }
}

fn register_value(found: Option<&KeyValue>) -> Content {
    Content(found.map(|kv| Value::read(&kv.value).0))
}

fn equals(key: &str, expected: Content) -> Compare {
    let (target, union) = match expected.0 {
        Some(value) => {
            let bytes = Value(value).bytes();
            (CompareTarget::Value, TargetUnion::Value(bytes))
        }
        None => (CompareTarget::Version, TargetUnion::Version(0)),
    };
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        range_end: Bytes::new(),
        target_union: Some(union),
    }
}

fn put(key: &str, value: Value) -> PutRequest {
    PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: value.bytes(),
        ..PutRequest::default()
    }
}

fn range(key: &str) -> RangeRequest {
    RangeRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..RangeRequest::default() }
}

fn operation(request: request_op::Request) -> RequestOp {
    RequestOp { request: Some(request) }
}
