//! The watches of a story.
//!
//! Servers group events into answers as they like, and send them when they like. So a story goes on until it matters
//! what was heard, and then waits for all of it.

use std::time::Duration;

use little_raft_api::etcdserverpb::watch_request::RequestUnion;
use little_raft_api::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchResponse};
use little_raft_api::mvccpb::Event;
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::watches::{Watches, watch};

/// The longest time that a server may take for an event.
const PATIENCE: Duration = Duration::from_secs(5);

pub struct Listener {
    watches: Watches,
    /// Hears everything. What each other watch must hear follows from it.
    chronicle: Watches,
    happened: Vec<Event>,
    heard: Vec<Heard>,
    /// The revision of the last compaction.
    compacted: i64,
}

/// What one watch has heard.
struct Heard {
    id: i64,
    request: WatchCreateRequest,
    /// The first revision that it wants.
    start: i64,
    is_open: bool,
    /// Its first events were compacted when it began, so it only hears that.
    is_too_late: bool,
    count: usize,
    /// What it heard since this was last told.
    news: Vec<String>,
}

impl Heard {
    /// Returns whether it must hear of an event.
    fn wants(&self, event: &Event) -> bool {
        let kv = event.kv.as_ref().expect("it has a key");
        let begin = match self.request.key.is_empty() {
            true => &[0],
            false => &self.request.key[..],
        };
        let end = &self.request.range_end[..];
        let has_key = match end {
            [] => kv.key == begin,
            [0] => &kv.key[..] >= begin,
            _ => (begin..end).contains(&&kv.key[..]),
        };
        has_key && kv.mod_revision >= self.start && !self.request.filters.contains(&event.r#type)
    }

    fn has_all(&self, happened: &[Event]) -> bool {
        let wanted = || happened.iter().filter(|event| self.wants(event)).count();
        !self.is_open || (!self.is_too_late && self.count >= wanted())
    }
}

impl Listener {
    pub async fn new(channels: [Channel; 2]) -> Self {
        let [first, second] = channels;
        let mut chronicle = Watches::open(first).await;
        chronicle.watch(watch("\0", "\0", 1)).await;
        Self {
            chronicle,
            watches: Watches::open(second).await,
            happened: Vec::new(),
            heard: Vec::new(),
            compacted: 0,
        }
    }

    /// Ends the watches that had nothing to hear so far. If they began in the past, a compaction ends them in etcd or not: that
    /// depends on whether it has looked for old events by then.
    pub async fn end_silent(&mut self) {
        let silent = self.heard.iter().filter(|watch| watch.is_open && watch.count == 0);
        let silent: Vec<i64> = silent.map(|watch| watch.id).collect();
        for id in silent {
            self.cancel(id).await;
        }
    }

    pub fn note_compaction(&mut self, revision: i64) {
        self.compacted = revision;
    }

    /// Begins a watch. Returns the first answer.
    pub async fn watch(&mut self, request: WatchCreateRequest) -> Option<WatchResponse> {
        let create = RequestUnion::CreateRequest(request.clone());
        self.watches.ask(create).await;
        let created = loop {
            let answer = next(&mut self.watches).await?;
            match answer.created {
                true => break answer,
                false => self.hear(answer),
            }
        };
        let revision = created.header.as_ref()?.revision;
        let start = match request.start_revision {
            0 => revision + 1,
            start => start,
        };
        self.heard.push(Heard {
            id: created.watch_id,
            request,
            start,
            is_open: !created.canceled,
            is_too_late: start < self.compacted,
            count: 0,
            news: Vec::new(),
        });
        Some(created)
    }

    /// Ends a watch. Nobody answers if there was none with this id. One that has ended is left out: etcd tells its end again.
    pub async fn cancel(&mut self, watch_id: i64) {
        let has_ended = |watch: &Heard| watch.id == watch_id && !watch.is_open;
        if self.heard.iter().any(has_ended) {
            return;
        }
        let request = WatchCancelRequest { watch_id };
        self.watches.ask(RequestUnion::CancelRequest(request)).await;
        let is_open = |watch: &Heard| watch.id == watch_id && watch.is_open;
        while self.heard.iter().any(is_open) {
            let Some(answer) = next(&mut self.watches).await else {
                return;
            };
            self.hear(answer);
        }
    }

    fn hear(&mut self, answer: WatchResponse) {
        let id = answer.watch_id;
        let heard = self.heard.iter_mut().find(|watch| watch.id == id && watch.is_open);
        let heard = heard.unwrap_or_else(|| panic!("no watch wants it: {answer:?}"));
        heard.count += answer.events.len();
        let events = answer.events.iter().map(|event| format!("{event:?}"));
        heard.news.extend(events);
        if answer.canceled {
            heard.is_open = false;
            let (revision, reason) = (answer.compact_revision, answer.cancel_reason);
            heard.news.push(format!("the end ({revision}, {reason:?})"));
        }
    }

    /// Waits until all watches have heard everything up to the newest revision. Returns what is new.
    pub async fn settle(&mut self, newest: i64) -> Vec<String> {
        let last = |events: &[Event]| events.last()?.kv.as_ref().map(|kv| kv.mod_revision);
        while last(&self.happened).unwrap_or(1) < newest {
            let Some(answer) = next(&mut self.chronicle).await else {
                return vec![format!("a watch of everything is not told of {newest}")];
            };
            self.happened.extend(answer.events);
        }
        while !self.heard.iter().all(|watch| watch.has_all(&self.happened)) {
            match next(&mut self.watches).await {
                Some(answer) => self.hear(answer),
                None => break,
            }
        }
        let with_news = self.heard.iter_mut().filter(|watch| !watch.news.is_empty());
        let told = with_news.map(|watch| format!("watch {} heard {}", watch.id, watch.news.join(", ")));
        let told = told.collect();
        self.heard.iter_mut().for_each(|watch| watch.news.clear());
        told
    }
}

/// Returns the next answer, or `None` if there is none in time.
async fn next(watches: &mut Watches) -> Option<WatchResponse> {
    let answer = timeout(PATIENCE, watches.answers.message()).await.ok()?;
    answer.expect("the stream goes on")
}
