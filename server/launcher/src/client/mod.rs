//! A client for a single replica.

mod cluster;

use std::time::Duration;

use bytes::Bytes;
use littleraft_api::NO_DATA;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest, StatusRequest, StatusResponse};
use littleraft_api::mvccpb::KeyValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// The number of keys per page when reading a large range. This page size keeps responses well
/// below the 4 MiB message limit.
const PAGE_KEYS: i64 = 2_000;
/// The timeout for reading one page.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to one replica. It connects lazily and reconnects after a failure.
#[derive(Clone, Debug)]
pub struct Client {
    channel: Channel,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The write is durable on a majority.
    Acknowledged {
        /// The store's revision after the write.
        revision: i64,
    },
    /// The write was rejected and will never be applied.
    Rejected,
    /// The write was never sent, because no connection could be established.
    Unsent,
    /// The write may or may not have been applied, because the replica failed or timed out before
    /// responding.
    Unknown {
        /// Whether the request timed out.
        timed_out: bool,
    },
}

impl Outcome {
    /// Returns the outcome of a write that failed with `status`.
    pub fn from_error(status: &Status) -> Self {
        if is_definite(status) {
            Self::Rejected
        } else if never_connected(status) {
            Self::Unsent
        } else {
            let timed_out = status.code() == Code::DeadlineExceeded;
            Self::Unknown { timed_out }
        }
    }
}

impl Client {
    /// Creates a client without connecting. Must be called within a tokio runtime.
    ///
    /// # Panics
    /// Panics if `address` is not of the form `host:port`.
    pub fn new(address: &str) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .expect("address should be host:port")
            .connect_timeout(Duration::from_secs(1));
        Self { channel: endpoint.connect_lazy() }
    }

    /// Returns the underlying channel, for requests that this type does not wrap.
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Writes a key without retrying.
    pub async fn put(&self, key: &str, value: &str, timeout: Duration) -> Outcome {
        let request = PutRequest {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            ..PutRequest::default()
        };
        let mut kv = KvClient::new(self.channel.clone());
        match timed(timeout, kv.put(request)).await {
            Ok(response) => Outcome::Acknowledged {
                revision: response.header.map_or(0, |header| header.revision),
            },
            Err(status) => Outcome::from_error(&status),
        }
    }

    /// Performs a linearizable read of one key.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out.
    pub async fn get(&self, key: &str, timeout: Duration) -> Result<Option<KeyValue>, Status> {
        let request =
            RangeRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..RangeRequest::default() };
        let mut kv = KvClient::new(self.channel.clone());
        let response = timed(timeout, kv.range(request)).await?;
        Ok(response.kvs.into_iter().next())
    }

    /// Performs a linearizable read of all keys with `prefix` at `revision`, or at the latest
    /// revision. Returns the revision and the keys in order.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or a page takes more than ten seconds.
    pub async fn get_all(
        &self,
        prefix: &str,
        revision: Option<i64>,
    ) -> Result<(i64, Vec<KeyValue>), Status> {
        let request = prefix_request(prefix, revision.unwrap_or(0));
        self.read_pages(request).await
    }

    /// Reads all keys with `prefix` from the replica's local state, which may be stale.
    ///
    /// # Errors
    /// See [`get_all`](Self::get_all).
    pub async fn get_all_local(&self, prefix: &str) -> Result<Vec<KeyValue>, Status> {
        let mut request = prefix_request(prefix, 0);
        request.serializable = true;
        Ok(self.read_pages(request).await?.1)
    }

    async fn read_pages(&self, mut request: RangeRequest) -> Result<(i64, Vec<KeyValue>), Status> {
        let mut kv = KvClient::new(self.channel.clone());
        let mut found = Vec::new();
        loop {
            let page = timed(READ_TIMEOUT, kv.range(request.clone())).await?;
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
            found.extend(page.kvs);
            match found.last() {
                Some(last) if page.more => {
                    request.key = [&last.key[..], &[0]].concat().into();
                }
                _ => return Ok((request.revision, found)),
            }
        }
    }

    /// Returns the replica's local status.
    ///
    /// # Errors
    /// Returns an error if the request fails or times out.
    pub async fn status(&self, timeout: Duration) -> Result<StatusResponse, Status> {
        let mut maintenance = MaintenanceClient::new(self.channel.clone());
        timed(timeout, maintenance.status(StatusRequest {})).await
    }
}

/// Returns `true` if `status` guarantees that the write was not and will never be applied.
fn is_definite(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted
        || status.message().starts_with(NO_DATA)
        || matches!(status.message(), littleraft_api::NO_LEADER | "etcdserver: leader changed")
}

fn never_connected(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// Awaits `request` with a timeout and returns the response body.
///
/// # Errors
/// Returns an error if the request is rejected or times out.
pub async fn timed<T>(
    timeout: Duration,
    request: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(timeout, request).await {
        Ok(response) => response.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("request timed out")),
    }
}

fn prefix_request(prefix: &str, revision: i64) -> RangeRequest {
    RangeRequest {
        key: Bytes::copy_from_slice(prefix.as_bytes()),
        range_end: prefix_end(prefix),
        limit: PAGE_KEYS,
        revision,
        ..RangeRequest::default()
    }
}

/// Returns the exclusive end of the range of keys that start with `prefix`. The last byte of
/// `prefix` must be less than 0xff.
fn prefix_end(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}
