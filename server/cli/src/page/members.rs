//! Connections to all members, each with a stream of what that member knows of itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use little_raft_api::etcdserverpb::cluster_client::ClusterClient;
use little_raft_api::etcdserverpb::{Member, MemberListRequest};
use little_raft_api::group::views_client::ViewsClient;
use little_raft_api::group::{View, WatchViewsRequest};
use little_raft_page::frame::Frame;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::{AbortHandle, JoinSet};
use tonic::Status;

use crate::client::credentials::Connected;
use crate::client::endpoints::{Endpoints, Kind};
use crate::client::{ClientError, Connection};

/// Time between two looks at who belongs to the group.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// Time until a member that was lost is asked again.
const PAUSE: Duration = Duration::from_millis(300);
/// Time that a member has to answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The largest past that a member may tell: a thousand moments with a few kilobytes each.
const PAST_BYTES_MAX: usize = 64 << 20;
/// News that may wait. Members wait then, too.
const UNREAD_MAX: usize = 64;

/// Says how to reach servers at these URLs.
pub type Connect = Arc<dyn Fn(Vec<String>) -> Connection + Send + Sync>;

/// Something new.
pub enum News {
    /// A member has said this of itself. At first it says all that it remembers.
    Said(u64, Vec<Said>),
    /// The member with this id can't be reached.
    Lost(u64),
    /// These belong to the group.
    Members(Vec<Member>),
}

/// A member's word on itself at a moment.
pub struct Said {
    /// The moment, with one replica.
    pub frame: Frame,
    /// Names the start of the member's process.
    pub start: u64,
}

/// The members, which are asked until this is dropped.
pub struct Members {
    news: Receiver<News>,
    _asking: JoinSet<()>,
}

impl Members {
    /// Asks all members of the group to which these endpoints belong.
    pub fn ask(endpoints: Vec<String>, connect: Connect) -> Self {
        let (tell, news) = channel(UNREAD_MAX);
        let mut asking = JoinSet::new();
        asking.spawn(follow(endpoints, connect, tell));
        Self {
            news,
            _asking: asking,
        }
    }

    /// Waits for news.
    pub async fn next(&mut self) -> News {
        let news = self.news.recv().await;
        news.expect("it is told for as long as it is asked")
    }
}

/// Asks who belongs to the group, again and again, and listens to each of them.
async fn follow(mut endpoints: Vec<String>, connect: Connect, tell: Sender<News>) {
    let mut listening = JoinSet::new();
    let mut known = BTreeMap::<u64, (Vec<String>, AbortHandle)>::new();
    let mut asked = None;
    loop {
        // At first, any list is better than none. Later, a member without a leader may have an old one.
        let must_be_new = !known.is_empty();
        if asked.is_none() {
            asked = ask_first(&endpoints, &connect).await.ok();
        }
        let members = match &asked {
            Some(asked) => list(asked, must_be_new).await.ok(),
            None => None,
        };
        let Some(members) = members else {
            asked = None;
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
        for member in members.iter().filter(|member| !member.client_ur_ls.is_empty()) {
            known.entry(member.id).or_insert_with(|| {
                let urls = member.client_ur_ls.clone();
                let listen = listen(member.id, urls.clone(), Arc::clone(&connect), tell.clone());
                (urls, listening.spawn(listen))
            });
        }
        if tell.send(News::Members(members)).await.is_err() {
            return;
        }
        tokio::time::sleep(LIST_INTERVAL).await;
    }
}

/// Connects to the first of these servers.
async fn ask_first(
    endpoints: &[String],
    connect: &Connect,
) -> Result<(Endpoints, Connected), ClientError> {
    let first = endpoints.iter().take(1).cloned().collect();
    let endpoints = Endpoints::new(&connect(first))?.hurried(TIMEOUT);
    let server = endpoints.connect_to_any().await?;
    Ok((endpoints, server))
}

/// Returns who belongs to the group.
async fn list(
    (endpoints, server): &(Endpoints, Connected),
    linearizable: bool,
) -> Result<Vec<Member>, ClientError> {
    let request = MemberListRequest { linearizable };
    let mut cluster = ClusterClient::new(server.clone());
    let answer = endpoints.timed(Kind::Read, cluster.member_list(request));
    Ok(answer.await?.into_inner().members)
}

/// Listens to one member for ever.
async fn listen(id: u64, urls: Vec<String>, connect: Connect, tell: Sender<News>) {
    while !tell.is_closed() {
        // A member that can't be reached is asked again, and is silent meanwhile.
        let _ = listen_once(id, &connect(urls.clone()), &tell).await;
        let _ = tell.send(News::Lost(id)).await;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn listen_once(
    id: u64,
    connection: &Connection,
    tell: &Sender<News>,
) -> Result<(), ClientError> {
    let endpoints = Endpoints::new(connection)?.hurried(TIMEOUT);
    let server = endpoints.connect_to_any().await?;
    let mut views = ViewsClient::new(server).max_decoding_message_size(PAST_BYTES_MAX);
    let mut views = views.watch(WatchViewsRequest {}).await?.into_inner();
    while let Some(view) = views.message().await? {
        let said = read(&view);
        let said =
            said.map_err(|error| Status::internal(format!("a view can't be read: {error}")))?;
        if tell.send(News::Said(id, said)).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn read(view: &View) -> serde_json::Result<Vec<Said>> {
    let start = view.start;
    let frames = view.frames.iter().map(|frame| serde_json::from_str(frame));
    frames
        .map(|frame| {
            Ok(Said {
                frame: frame?,
                start,
            })
        })
        .collect()
}
