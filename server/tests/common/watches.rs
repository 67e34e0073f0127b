//! A test client for watch streams.

use littleraft_api::etcdserverpb::watch_client::WatchClient;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc::{Sender, channel};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use crate::common::TIMEOUT;

pub struct Watches {
    requests: Sender<WatchRequest>,
    pub responses: Streaming<WatchResponse>,
}

impl Watches {
    /// Opens a watch stream without any watches, by sending an invalid watch request and discarding
    /// the response.
    pub async fn open(channel: Channel) -> Self {
        let rejected = RequestUnion::CreateRequest(watch("a", "", -1));
        let opened = Self::open_with(channel, rejected, false).await;
        let mut watches = opened.expect("stream should open");
        watches.next().await;
        watches
    }

    /// Opens a watch stream and sends the first request, because etcd does not respond until it has
    /// received a request.
    pub async fn open_with(
        channel: Channel,
        first: RequestUnion,
        needs_leader: bool,
    ) -> Result<Self, Status> {
        let metadata = needs_leader.then_some(("hasleader", "true"));
        Self::open_as(channel, first, metadata).await
    }

    /// Opens a stream with an optional metadata entry.
    pub async fn open_as(
        channel: Channel,
        first: RequestUnion,
        metadata: Option<(&'static str, &str)>,
    ) -> Result<Self, Status> {
        let (requests, receiver) = channel_of_requests();
        requests.send(request(first)).await.expect("request should be queued");
        let mut streaming_request = Request::new(receiver);
        if let Some((name, value)) = metadata {
            let value = value.parse().expect("value should be valid metadata");
            streaming_request.metadata_mut().insert(name, value);
        }
        let responses = WatchClient::new(channel).watch(streaming_request).await?.into_inner();
        Ok(Self { requests, responses })
    }

    pub async fn send_request(&self, union: RequestUnion) {
        let sent = self.requests.send(request(union)).await;
        sent.expect("stream should be open");
    }

    pub async fn request_progress(&self) {
        let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
        self.send_request(progress).await;
    }

    /// Creates a watch and returns the first response.
    pub async fn watch(&mut self, watch: WatchCreateRequest) -> WatchResponse {
        self.send_request(RequestUnion::CreateRequest(watch)).await;
        self.next().await
    }

    /// Waits until the stream ends with `Unavailable`, after which clients open another one.
    pub async fn expect_interruption(&mut self) {
        let status = self.next_or_end().await.expect_err("stream should end");
        assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
    }

    /// Waits for the next response or the end of the stream.
    pub async fn next_or_end(&mut self) -> Result<Option<WatchResponse>, Status> {
        let response = timeout(TIMEOUT, self.responses.message()).await;
        response.expect("response should arrive in time")
    }

    pub async fn next(&mut self) -> WatchResponse {
        let response = self.next_or_end().await;
        response.expect("stream should continue").expect("stream should be open")
    }
}

pub fn channel_of_requests<T>() -> (Sender<T>, ReceiverStream<T>) {
    let (requests, receiver) = channel(16);
    (requests, ReceiverStream::new(receiver))
}

fn request(union: RequestUnion) -> WatchRequest {
    let request_union = Some(union);
    WatchRequest { request_union }
}

pub fn revision(response: &WatchResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

pub fn watch(key: &str, range_end: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}
