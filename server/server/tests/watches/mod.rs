//! A client's stream of watches, shared by the tests in this folder.

#![allow(dead_code)] // each test uses its part

use std::time::Duration;

use little_raft_api::etcdserverpb::watch_client::WatchClient;
use little_raft_api::etcdserverpb::watch_request::RequestUnion;
use little_raft_api::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc::{Sender, channel};
use tokio::time::timeout;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

const TIMEOUT: Duration = Duration::from_secs(20);

pub struct Watches {
    requests: Sender<WatchRequest>,
    pub answers: Streaming<WatchResponse>,
}

impl Watches {
    /// Opens a stream that hears first that a watch is refused.
    pub async fn open(channel: Channel) -> Self {
        let refused = RequestUnion::CreateRequest(watch("a", "", -1));
        let opened = Self::open_with(channel, refused, false).await;
        let mut watches = opened.expect("it is opened");
        watches.next().await;
        watches
    }

    /// Opens a stream with its first request: without one, etcd doesn't answer the call.
    pub async fn open_with(
        channel: Channel,
        first: RequestUnion,
        needs_leader: bool,
    ) -> Result<Self, Status> {
        let metadata = needs_leader.then_some(("hasleader", "true"));
        Self::open_as(channel, first, metadata).await
    }

    /// Does the same with this name and value in the call's metadata.
    pub async fn open_as(
        channel: Channel,
        first: RequestUnion,
        metadata: Option<(&'static str, &str)>,
    ) -> Result<Self, Status> {
        let (requests, receiver) = channel_of_requests();
        requests.send(request(first)).await.expect("there is room");
        let mut call = Request::new(receiver);
        if let Some((name, value)) = metadata {
            let value = value.parse().expect("it is text");
            call.metadata_mut().insert(name, value);
        }
        let answers = WatchClient::new(channel).watch(call).await?.into_inner();
        Ok(Self { requests, answers })
    }

    pub async fn ask(&self, union: RequestUnion) {
        let sent = self.requests.send(request(union)).await;
        sent.expect("it is open");
    }

    pub async fn ask_for_progress(&self) {
        let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
        self.ask(progress).await;
    }

    /// Begins a watch, and returns the first answer.
    pub async fn watch(&mut self, watch: WatchCreateRequest) -> WatchResponse {
        self.ask(RequestUnion::CreateRequest(watch)).await;
        self.next().await
    }

    /// Waits for the next answer, or for the end.
    pub async fn next_or_end(&mut self) -> Result<Option<WatchResponse>, Status> {
        let answer = timeout(TIMEOUT, self.answers.message()).await;
        answer.expect("an answer comes in time")
    }

    pub async fn next(&mut self) -> WatchResponse {
        let answer = self.next_or_end().await;
        answer.expect("the stream goes on").expect("it is open")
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

pub fn revision(answer: &WatchResponse) -> i64 {
    answer.header.as_ref().map_or(0, |header| header.revision)
}

pub fn watch(key: &str, range_end: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}
