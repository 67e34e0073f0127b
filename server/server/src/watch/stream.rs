//! One client's stream of watches.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::unfold;
use little_raft_api::etcdserverpb::watch_create_request::FilterType;
use little_raft_api::etcdserverpb::watch_request::RequestUnion;
use little_raft_api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
};
use little_raft_api::mvccpb::Event;
use prost::Message;
use tokio::time::{Instant, Interval, interval_at};
use tonic::codegen::tokio_stream;
use tonic::{Status, Streaming};

use super::hub::Hub;
use super::mailbox::Mailbox;
use super::source::WatchMemoryPermit;
use crate::store::Wanted;

/// The id in answers that belong to no watch.
const NO_WATCH: i64 = -1;
/// A watch that allows it gets its events in answers of about so many bytes.
const FRAGMENT_BYTES: usize = 1 << 20;

/// Makes the header of an answer at a revision.
pub type MakeHeader = Box<dyn Fn(i64) -> ResponseHeader + Send + Sync>;
/// Checks the client's right to what a new watch wants.
pub type Permit = Box<dyn Fn(&Wanted) -> Result<(), Status> + Send + Sync>;
/// Ends when the stream has to end, with the reason.
pub type Ending = Pin<Box<dyn Future<Output = Status> + Send>>;
/// The answers to one client.
pub type Answers = Pin<Box<dyn tokio_stream::Stream<Item = Answer> + Send>>;
type Answer = Result<WatchResponse, Status>;

/// A stream of watches. It works only while its client waits for an answer: it keeps none for a client that doesn't read.
pub struct Stream {
    hub: Arc<Hub>,
    mailbox: Arc<Mailbox>,
    watches: BTreeMap<i64, Watch>,
    next_id: i64,
    asked: Option<Asked>,
    progress: Interval,
    header: MakeHeader,
    ending: Ending,
    permit: Permit,
    requests: Streaming<WatchRequest>,
    /// The client has sent its last request. It still listens to its watches: over HTTP, most clients send only one request.
    has_all_requests: bool,
    /// The answers that are made: those to one request, or one page of events.
    answers: VecDeque<WatchResponse>,
    /// The memory that the page takes until the client asks for more.
    memory: WatchMemoryPermit,
}

/// The client has asked whether it has all events. Under constant writes there is no moment at which it has. So an answer is due
/// once it has those up to the revision of its request, and tells up to which revision it has all.
#[derive(Clone, Copy)]
struct Asked {
    /// The revision of the oldest request without an answer.
    first: i64,
    /// The revision of the newest one. Those in between need no answers of their own.
    last: i64,
}

struct Watch {
    wanted: Wanted,
    /// The first revision that the client wants.
    start: i64,
    /// The first revision that the client has not heard of.
    next: i64,
    may_split: bool,
    wants_progress: bool,
    /// Nothing was sent since the last progress.
    is_idle: bool,
}

impl Stream {
    /// Returns the answers to a client's requests.
    pub fn answers(
        hub: Arc<Hub>,
        header: MakeHeader,
        ending: Ending,
        permit: Permit,
        requests: Streaming<WatchRequest>,
    ) -> Answers {
        let mailbox = hub.open();
        // Clients that came together don't all hear of their progress at one moment.
        let jitter = hub.progress_interval / 1000 * (mailbox.stream % 100) as u32;
        let interval = hub.progress_interval + jitter;
        let stream = Self {
            mailbox,
            hub,
            watches: BTreeMap::new(),
            next_id: 0,
            asked: None,
            progress: interval_at(Instant::now() + interval, interval),
            header,
            ending,
            permit,
            requests,
            has_all_requests: false,
            answers: VecDeque::new(),
            memory: None,
        };
        Box::pin(unfold(Some(stream), |stream| async {
            let mut stream = stream?;
            let answer = stream.next().await?;
            let stream = answer.is_ok().then_some(stream);
            Some((answer, stream))
        }))
    }

    /// Returns the next answer, or `None` if there will be no more.
    async fn next(&mut self) -> Option<Answer> {
        loop {
            if let Some(answer) = self.answers.pop_front() {
                return Some(Ok(answer));
            }
            if self.has_all_requests && self.watches.is_empty() && self.asked.is_none() {
                return None;
            }
            self.memory = None;
            // The answer may wait only for the hub. Nothing else on the stream does.
            let asked = self.asked.map_or(0, |asked| asked.first);
            let done = tokio::select! {
                status = &mut self.ending => Err(status),
                request = self.requests.message(), if !self.has_all_requests => {
                    request.map(|request| self.handle(request))
                }
                (id, revision) = self.mailbox.take() => self.read(id, revision).await,
                _ = self.progress.tick() => {
                    self.report_idle();
                    Ok(())
                }
                () = self.hub.reach(asked), if self.hub.seen() < asked => Ok(()),
            };
            if let Err(status) = done {
                return Some(Err(status));
            }
            self.answer_progress();
        }
    }

    fn handle(&mut self, request: Option<WatchRequest>) {
        self.has_all_requests = request.is_none();
        match request.and_then(|request| request.request_union) {
            Some(RequestUnion::CreateRequest(request)) => self.create(request),
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => {
                let (last, _) = self.hub.revisions();
                let first = self.asked.map_or(last, |asked| asked.first);
                self.asked = Some(Asked { first, last });
            }
            None => {}
        }
    }

    fn create(&mut self, request: WatchCreateRequest) {
        let id = match request.watch_id {
            0 => self.free_id(),
            id => id,
        };
        let wanted = wanted(&request);
        let denied = (self.permit)(&wanted).err();
        let denied = denied.as_ref().map(reason);
        let refusal = if request.start_revision < 0 {
            Some("etcdserver: mvcc: required revision has been compacted")
        } else if let Some(reason) = &denied {
            Some(&reason[..])
        } else if self.watches.contains_key(&id) {
            Some("mvcc: duplicate watch ID provided on the WatchStream")
        } else if !self.hub.add(&wanted, id, &self.mailbox) {
            Some("mvcc: watcher range is empty")
        } else {
            None
        };
        // The hub has the watch already. So it tells of each write after this revision.
        let (revision, _) = self.hub.revisions();
        self.answers.push_back(WatchResponse {
            created: true,
            watch_id: if refusal.is_some() { NO_WATCH } else { id },
            canceled: refusal.is_some(),
            cancel_reason: refusal.unwrap_or_default().to_owned(),
            ..self.answer(revision)
        });
        if refusal.is_none() {
            let next = match request.start_revision {
                0 => revision + 1,
                start => start,
            };
            let watch = Watch {
                wanted,
                start: next,
                next,
                may_split: request.fragment,
                wants_progress: request.progress_notify,
                is_idle: true,
            };
            self.watches.insert(id, watch);
            // An id is not used again while the stream is open.
            self.next_id += i64::from(request.watch_id == 0);
            if next <= revision {
                self.mailbox.put(id, next);
            }
        }
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id
    }

    /// Returns an answer with nothing but its header.
    fn answer(&self, revision: i64) -> WatchResponse {
        WatchResponse {
            header: Some((self.header)(revision)),
            ..WatchResponse::default()
        }
    }

    fn cancel(&mut self, id: i64) {
        if self.end(id) {
            self.answers.push_back(WatchResponse {
                watch_id: id,
                canceled: true,
                ..self.answer(self.hub.revisions().0)
            });
        }
    }

    fn end(&mut self, id: i64) -> bool {
        let watch = self.watches.remove(&id);
        if let Some(watch) = &watch {
            self.hub.remove(&watch.wanted, id, &self.mailbox);
        }
        watch.is_some()
    }

    /// Reads the next events of a watch. Those before `revision` don't concern it.
    ///
    /// # Errors
    /// If they can't be read.
    async fn read(&mut self, id: i64, revision: i64) -> Result<(), Status> {
        let Some(watch) = self.watches.get_mut(&id) else {
            return Ok(());
        };
        let due = (id, revision);
        let read = self
            .hub
            .read(&self.mailbox, due, &watch.wanted, &mut watch.next);
        let Some((events, upto, memory)) = read.await? else {
            self.end_compacted(id);
            return Ok(());
        };
        if events.is_empty() {
            return Ok(());
        }
        watch.is_idle = false;
        self.memory = memory;
        let parts = match watch.may_split {
            true => split(events),
            false => vec![events],
        };
        let last = parts.len() - 1;
        for (number, events) in parts.into_iter().enumerate() {
            self.answers.push_back(WatchResponse {
                watch_id: id,
                events,
                fragment: number < last,
                ..self.answer(upto)
            });
        }
        Ok(())
    }

    /// Ends a watch whose next events are compacted.
    fn end_compacted(&mut self, id: i64) {
        self.end(id);
        let (_, compact_revision) = self.hub.revisions();
        self.answers.push_back(WatchResponse {
            watch_id: id,
            canceled: true,
            compact_revision,
            // As in etcd, this answer has no revision.
            ..self.answer(0)
        });
    }

    /// Tells the client up to which revision it has all events of all its watches, once that answers its request. As in etcd, a
    /// watch that begins in the future holds this up: its client would take the revision for one that the watch has passed.
    fn answer_progress(&mut self) {
        let Some(asked) = self.asked else {
            return;
        };
        // In this order: what comes after `seen` may be in the mailbox already.
        let seen = self.hub.seen();
        let first_due = self.mailbox.first().unwrap_or(i64::MAX);
        let complete = seen.min(first_due - 1);
        let has_begun = |watch: &Watch| watch.start <= complete + 1;
        if complete >= asked.first && self.watches.values().all(has_begun) {
            self.asked = (complete < asked.last).then_some(Asked {
                first: asked.last,
                ..asked
            });
            self.answers.push_back(WatchResponse {
                watch_id: NO_WATCH,
                ..self.answer(complete)
            });
        }
    }

    /// Tells each watch that asks for it, and has had no events for a while, that nothing has happened.
    fn report_idle(&mut self) {
        let seen = self.hub.seen();
        let mut watches = std::mem::take(&mut self.watches);
        for (&watch_id, watch) in watches.iter_mut().filter(|(_, watch)| watch.wants_progress) {
            let was_idle = std::mem::replace(&mut watch.is_idle, true);
            let has_all = watch.start <= seen + 1 && !self.mailbox.has(watch_id);
            if was_idle && has_all {
                self.answers.push_back(WatchResponse {
                    watch_id,
                    ..self.answer(seen)
                });
            }
        }
        self.watches = watches;
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        for (id, watch) in &self.watches {
            self.hub.remove(&watch.wanted, *id, &self.mailbox);
        }
    }
}

/// Returns a refusal as the official client writes one.
fn reason(status: &Status) -> String {
    let code = format!("{:?}", status.code());
    format!("rpc error: code = {code} desc = {}", status.message())
}

fn wanted(request: &WatchCreateRequest) -> Wanted {
    let leaves_out = |filter: FilterType| request.filters.contains(&(filter as i32));
    let key = match request.key.is_empty() {
        true => Bytes::from_static(&[0]),
        false => request.key.clone(),
    };
    Wanted {
        key,
        range_end: request.range_end.clone(),
        puts: !leaves_out(FilterType::Noput),
        deletions: !leaves_out(FilterType::Nodelete),
        prev_kv: request.prev_kv,
    }
}

fn split(events: Vec<Event>) -> Vec<Vec<Event>> {
    let (mut parts, mut bytes) = (vec![Vec::new()], 0);
    for event in events {
        let length = event.encoded_len();
        if bytes > 0 && bytes + length > FRAGMENT_BYTES {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += length;
        parts.last_mut().expect("there is one").push(event);
    }
    parts
}
