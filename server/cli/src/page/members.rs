//! Discovers the members and streams each member's reports about its own state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use littleraft_api::etcdserverpb::cluster_client::ClusterClient;
use littleraft_api::etcdserverpb::{Member, MemberListRequest};
use littleraft_api::group::views_client::ViewsClient;
use littleraft_api::group::{View, WatchViewsRequest};
use littleraft_dashboard::frame::Frame;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::{AbortHandle, JoinSet};
use tonic::Status;

use crate::client::credentials::Connected;
use crate::client::endpoints::{Endpoints, Kind};
use crate::client::{ClientError, Connection};

/// The interval between member list requests.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// The backoff before reconnecting to a member.
const PAUSE: Duration = Duration::from_millis(300);
/// The timeout for a request to a member.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum size of a member's history in bytes. A history holds a thousand frames of a few
/// kilobytes each.
const PAST_BYTES_MAX: usize = 64 << 20;
/// The capacity of the update queue. While the queue is full, no further reports are read from the
/// members.
const UNREAD_MAX: usize = 64;

/// A function that returns the connection options for a list of URLs.
pub type Connect = Arc<dyn Fn(Vec<String>) -> Connection + Send + Sync>;

/// An update about the cluster.
pub enum Update {
    /// Reports from the member with this ID. The first batch contains its retained history.
    Report(u64, Vec<Report>),
    /// The member with this ID is unreachable.
    Lost(u64),
    /// The current member list.
    Members(Vec<Member>),
}

/// A member's report of its own state at one point in time.
pub struct Report {
    /// A frame that contains only this member.
    pub frame: Frame,
    /// The incarnation number of the member's process.
    pub start: u64,
}

/// A subscription to all members, which ends on drop.
pub struct Members {
    news: Receiver<Update>,
    _asking: JoinSet<()>,
}

impl Members {
    /// Subscribes to all members of the cluster that `endpoints` belong to.
    pub fn send_request(endpoints: Vec<String>, connect: Connect) -> Self {
        let (sender, news) = channel(UNREAD_MAX);
        let mut asking = JoinSet::new();
        asking.spawn(follow(endpoints, connect, sender));
        Self {
            news,
            _asking: asking,
        }
    }

    /// Waits for the next update.
    pub async fn next(&mut self) -> Update {
        let news = self.news.recv().await;
        news.expect("sender task should outlive the receiver")
    }
}

/// Polls the member list and keeps one report stream open to each member.
async fn follow(mut endpoints: Vec<String>, connect: Connect, sender: Sender<Update>) {
    let mut listening = JoinSet::new();
    let mut known = BTreeMap::<u64, (Vec<String>, AbortHandle)>::new();
    let mut contact = None;
    loop {
        // A stale member list is acceptable for the first request. Later requests use a
        // linearizable read, because a member without a leader could otherwise replace the list
        // with an outdated one.
        let must_be_new = !known.is_empty();
        if contact.is_none() {
            contact = connect_first(&endpoints, &connect).await.ok();
        }
        let members = match &contact {
            Some(contact) => list(contact, must_be_new).await.ok(),
            None => None,
        };
        let Some(members) = members else {
            contact = None;
            endpoints.rotate_left(1);
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        known.retain(|id, (urls, task)| {
            let mut all = members.iter();
            let stays = all.any(|member| member.id == *id && member.client_ur_ls == *urls);
            if !stays {
                task.abort();
            }
            stays
        });
        for member in members
            .iter()
            .filter(|member| !member.client_ur_ls.is_empty())
        {
            known.entry(member.id).or_insert_with(|| {
                let urls = member.client_ur_ls.clone();
                let listen = listen(
                    member.id,
                    urls.clone(),
                    Arc::clone(&connect),
                    sender.clone(),
                );
                (urls, listening.spawn(listen))
            });
        }
        if sender.send(Update::Members(members)).await.is_err() {
            return;
        }
        tokio::time::sleep(LIST_INTERVAL).await;
    }
}

/// Connects to the first of `endpoints`.
async fn connect_first(
    endpoints: &[String],
    connect: &Connect,
) -> Result<(Endpoints, Connected), ClientError> {
    let first = endpoints.iter().take(1).cloned().collect();
    let endpoints = Endpoints::new(&connect(first))?.with_timeout_cap(TIMEOUT);
    let server = endpoints.connect_to_any().await?;
    Ok((endpoints, server))
}

/// Returns the member list.
async fn list(
    (endpoints, server): &(Endpoints, Connected),
    linearizable: bool,
) -> Result<Vec<Member>, ClientError> {
    let request = MemberListRequest { linearizable };
    let mut cluster = ClusterClient::new(server.clone());
    let answer = endpoints.timed(Kind::Read, cluster.member_list(request));
    Ok(answer.await?.into_inner().members)
}

/// Streams reports from one member, reconnecting as needed.
async fn listen(id: u64, urls: Vec<String>, connect: Connect, sender: Sender<Update>) {
    while !sender.is_closed() {
        // On failure, report the member as unreachable and retry.
        let _ = listen_once(id, &connect(urls.clone()), &sender).await;
        let _ = sender.send(Update::Lost(id)).await;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn listen_once(
    id: u64,
    connection: &Connection,
    sender: &Sender<Update>,
) -> Result<(), ClientError> {
    let endpoints = Endpoints::new(connection)?.with_timeout_cap(TIMEOUT);
    let server = endpoints.connect_to_any().await?;
    let mut views = ViewsClient::new(server).max_decoding_message_size(PAST_BYTES_MAX);
    let mut views = views.watch(WatchViewsRequest {}).await?.into_inner();
    while let Some(view) = views.message().await? {
        let report = read(&view);
        let report =
            report.map_err(|error| Status::internal(format!("cannot decode view: {error}")))?;
        if sender.send(Update::Report(id, report)).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn read(view: &View) -> serde_json::Result<Vec<Report>> {
    let start = view.start;
    let frames = view.frames.iter().map(|frame| serde_json::from_str(frame));
    frames
        .map(|frame| {
            Ok(Report {
                frame: frame?,
                start,
            })
        })
        .collect()
}
