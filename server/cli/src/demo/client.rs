//! A client of one replica.

use std::time::Duration;

use bytes::Bytes;
use little_raft_api::NO_DATA;
use little_raft_api::etcdserverpb::kv_client::KvClient;
use little_raft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use little_raft_api::etcdserverpb::{PutRequest, RangeRequest, StatusRequest, StatusResponse};
use little_raft_api::mvccpb::KeyValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// The keys of one page of a long range; far from the 4 MiB that a client accepts.
const PAGE_KEYS: i64 = 2_000;
/// Time that a read of many keys may take.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to one replica. It is made when it is first needed, and again after it broke.
#[derive(Clone, Debug)]
pub struct Client {
    pub(super) channel: Channel,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The write is durable on a majority.
    Acknowledged {
        /// The store's revision after the write.
        revision: i64,
    },
    /// The write was not done, and never will be.
    Refused,
    /// The write was never sent: nobody listens at the address.
    Unsent,
    /// The write may or may not have been done: the replica died or was silent before it answered.
    Unknown {
        /// Whether there was no answer in time.
        timed_out: bool,
    },
}

impl Outcome {
    /// Returns the outcome of a write that failed with `status`.
    pub fn of_failed(status: &Status) -> Self {
        if is_definite(status) {
            Self::Refused
        } else if never_connected(status) {
            Self::Unsent
        } else {
            let timed_out = status.code() == Code::DeadlineExceeded;
            Self::Unknown { timed_out }
        }
    }
}

impl Client {
    /// Creates a client. Nothing is sent yet. The call needs a tokio runtime around it.
    ///
    /// # Panics
    /// If `address` is not `host:port`.
    pub fn new(address: &str) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .expect("host:port makes a URL")
            .connect_timeout(Duration::from_secs(1));
        Self {
            channel: endpoint.connect_lazy(),
        }
    }

    /// Returns the connection, for calls that this type has no method for.
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Writes one key, once.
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
            Err(status) => Outcome::of_failed(&status),
        }
    }

    /// Reads one key linearizably.
    ///
    /// # Errors
    /// If the replica refuses, or doesn't answer within `timeout`.
    pub async fn get(&self, key: &str, timeout: Duration) -> Result<Option<KeyValue>, Status> {
        let request = RangeRequest {
            key: Bytes::copy_from_slice(key.as_bytes()),
            ..RangeRequest::default()
        };
        let mut kv = KvClient::new(self.channel.clone());
        let answer = timed(timeout, kv.range(request)).await?;
        Ok(answer.kvs.into_iter().next())
    }

    /// Reads all keys with a prefix in order, at the newest revision or at a given one. The read is linearizable.
    /// Returns the revision too.
    ///
    /// # Errors
    /// If the replica refuses, or doesn't answer within ten seconds for each page.
    pub async fn get_all(
        &self,
        prefix: &str,
        revision: Option<i64>,
    ) -> Result<(i64, Vec<KeyValue>), Status> {
        let request = all(prefix, revision.unwrap_or(0));
        self.pages(request).await
    }

    /// Reads all keys with a prefix from the replica's own state, which may be older.
    ///
    /// # Errors
    /// The same as those of [`get_all`](Self::get_all).
    pub async fn get_all_local(&self, prefix: &str) -> Result<Vec<KeyValue>, Status> {
        let mut request = all(prefix, 0);
        request.serializable = true;
        Ok(self.pages(request).await?.1)
    }

    async fn pages(&self, mut request: RangeRequest) -> Result<(i64, Vec<KeyValue>), Status> {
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

    /// Returns the replica's status, from its own state.
    ///
    /// # Errors
    /// If it doesn't answer within `timeout`.
    pub async fn status(&self, timeout: Duration) -> Result<StatusResponse, Status> {
        let mut maintenance = MaintenanceClient::new(self.channel.clone());
        timed(timeout, maintenance.status(StatusRequest {})).await
    }
}

/// Checks whether a status says that nothing was done and never will be.
fn is_definite(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted
        || status.message().starts_with(NO_DATA)
        || matches!(
            status.message(),
            "etcdserver: no leader" | "etcdserver: leader changed"
        )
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

/// Returns the answer to a call, which must come in time.
///
/// # Errors
/// If the replica refuses, or doesn't answer in time.
pub async fn timed<T>(
    timeout: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(timeout, call).await {
        Ok(answer) => answer.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no answer in time")),
    }
}

fn all(prefix: &str, revision: i64) -> RangeRequest {
    RangeRequest {
        key: Bytes::copy_from_slice(prefix.as_bytes()),
        range_end: prefix_end(prefix),
        limit: PAGE_KEYS,
        revision,
        ..RangeRequest::default()
    }
}

/// Returns the first key behind all keys with this prefix. The last character of the prefix must not be the highest
/// one.
fn prefix_end(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}
