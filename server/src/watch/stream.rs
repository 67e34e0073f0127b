//! One client's watch stream.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::unfold;
use littleraft_api::etcdserverpb::watch_create_request::FilterType;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
};
use littleraft_api::mvccpb::Event;
use prost::Message;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, interval_at};
use tonic::{Status, Streaming};

use super::hub::Hub;
use super::mailbox::{DueWatch, Mailbox};
use super::source::WatchMemoryPermit;
use crate::store::{AuthVersion, EventFilter};

/// The watch ID in responses that do not belong to a watch.
const NO_WATCH: i64 = -1;
/// The approximate fragment size for watches that allow fragmentation.
const FRAGMENT_BYTES: usize = 1 << 20;

/// Builds the response header for a revision.
pub type MakeHeader = Box<dyn Fn(i64) -> ResponseHeader + Send + Sync>;
/// Checks the client's current permission for a watch.
pub type Permit = Box<dyn Fn(&EventFilter) -> Result<(), Status> + Send + Sync>;
/// Resolves to an error when the stream must terminate.
pub type Termination = Pin<Box<dyn Future<Output = Status> + Send>>;
/// The stream of responses to one client.
pub type Responses = Pin<Box<dyn tokio_stream::Stream<Item = WatchResult> + Send>>;
type WatchResult = Result<WatchResponse, Status>;

/// A watch stream. It makes progress only when polled, so no responses accumulate for a client that
/// is not reading.
pub struct Stream {
    hub: Arc<Hub>,
    mailbox: Arc<Mailbox>,
    watches: BTreeMap<i64, Watch>,
    next_id: i64,
    pending_progress: Option<PendingProgress>,
    progress: Interval,
    header: MakeHeader,
    termination: Termination,
    permit: Permit,
    auth_changes: watch::Receiver<AuthVersion>,
    requests: Streaming<WatchRequest>,
    /// Whether the client has closed its side of the stream. The stream's watches stay active,
    /// because most HTTP clients send only one request.
    has_all_requests: bool,
    /// Responses that are ready to be sent. The queue holds either the responses to one request or
    /// one batch of events.
    responses: VecDeque<WatchResponse>,
    /// The memory permit for the current batch, held until the client polls for more.
    memory: WatchMemoryPermit,
}

/// Pending progress requests. Under a constant write load, a client is never fully up to date. A
/// progress response is therefore sent once the client has received all events up to the revision
/// that was current when it made the request. The response reports the revision up to which all
/// events have been sent.
#[derive(Clone, Copy)]
struct PendingProgress {
    /// The revision of the oldest unanswered request.
    first: i64,
    /// The revision of the latest request. Requests between the oldest and the latest need no
    /// separate response.
    last: i64,
}

struct Watch {
    filter: EventFilter,
    /// The requested start revision.
    start: i64,
    /// The first revision that has not been sent yet.
    next: i64,
    may_split: bool,
    wants_progress: bool,
    /// Whether no events were sent since the last progress notification.
    is_idle: bool,
}

impl Stream {
    /// Returns the stream of responses to a client's requests.
    pub fn responses(
        hub: Arc<Hub>,
        header: MakeHeader,
        termination: Termination,
        permit: Permit,
        requests: Streaming<WatchRequest>,
    ) -> Responses {
        let mailbox = hub.open();
        // Add jitter, so that clients that connected together are not all notified at once.
        let jitter = hub.progress_interval / 1000 * (mailbox.stream % 100) as u32;
        let interval = hub.progress_interval + jitter;
        let stream = Self {
            auth_changes: hub.auth_changes(),
            mailbox,
            hub,
            watches: BTreeMap::new(),
            next_id: 0,
            pending_progress: None,
            progress: interval_at(Instant::now() + interval, interval),
            header,
            termination,
            permit,
            requests,
            has_all_requests: false,
            responses: VecDeque::new(),
            memory: None,
        };
        Box::pin(unfold(Some(stream), |stream| async {
            let mut stream = stream?;
            let response = stream.next().await?;
            let stream = response.is_ok().then_some(stream);
            Some((response, stream))
        }))
    }

    /// Returns the next response, or `None` at the end of the stream.
    async fn next(&mut self) -> Option<WatchResult> {
        loop {
            if let Some(response) = self.responses.pop_front() {
                return Some(Ok(response));
            }
            if self.has_all_requests && self.watches.is_empty() && self.pending_progress.is_none() {
                return None;
            }
            self.memory = None;
            // A pending progress request may be waiting only for the hub to reach its revision. No
            // other branch of the `select!` would wake up in that case.
            let target = self.pending_progress.map_or(0, |pending| pending.first);
            let done = tokio::select! {
                status = &mut self.termination => Err(status),
                request = self.requests.message(), if !self.has_all_requests => {
                    request.map(|request| self.handle(request))
                }
                due = self.mailbox.take() => self.read(due).await,
                Ok(()) = self.auth_changes.changed() => self.check_permissions(),
                _ = self.progress.tick() => {
                    self.report_idle();
                    Ok(())
                }
                () = self.hub.wait_dispatched(target), if self.hub.dispatched() < target => Ok(()),
            };
            if let Err(status) = done {
                return Some(Err(status));
            }
            self.respond_to_progress();
        }
    }

    fn handle(&mut self, request: Option<WatchRequest>) {
        self.has_all_requests = request.is_none();
        match request.and_then(|request| request.request_union) {
            Some(RequestUnion::CreateRequest(request)) => self.create_watch(request),
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => {
                let last = self.hub.revision();
                let first = self.pending_progress.map_or(last, |pending| pending.first);
                self.pending_progress = Some(PendingProgress { first, last });
            }
            None => {}
        }
    }

    fn create_watch(&mut self, request: WatchCreateRequest) {
        let id = match request.watch_id {
            0 => self.free_id(),
            id => id,
        };
        let filter = event_filter(&request);
        let denied = (self.permit)(&filter).err();
        let denied = denied.as_ref().map(reason);
        let rejection = if request.start_revision < 0 {
            Some("etcdserver: mvcc: required revision has been compacted")
        } else if let Some(reason) = &denied {
            Some(&reason[..])
        } else if self.watches.contains_key(&id) {
            Some("mvcc: duplicate watch ID provided on the WatchStream")
        } else if !self.hub.add(&filter, id, &self.mailbox) {
            Some("mvcc: watcher range is empty")
        } else {
            None
        };
        // The watch is already registered, so the hub dispatches every write after this revision.
        let revision = self.hub.revision();
        self.responses.push_back(WatchResponse {
            created: true,
            watch_id: if rejection.is_some() { NO_WATCH } else { id },
            canceled: rejection.is_some(),
            cancel_reason: rejection.unwrap_or_default().to_owned(),
            ..self.response(revision)
        });
        if rejection.is_none() {
            let next = match request.start_revision {
                0 => revision + 1,
                start => start,
            };
            let watch = Watch {
                filter,
                start: next,
                next,
                may_split: request.fragment,
                wants_progress: request.progress_notify,
                is_idle: true,
            };
            self.watches.insert(id, watch);
            // IDs are not reused while the stream is open.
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

    /// Returns a response with only its header set.
    fn response(&self, revision: i64) -> WatchResponse {
        WatchResponse { header: Some((self.header)(revision)), ..WatchResponse::default() }
    }

    fn cancel(&mut self, id: i64) {
        if self.remove_watch(id) {
            self.responses.push_back(WatchResponse {
                watch_id: id,
                canceled: true,
                ..self.response(self.hub.revision())
            });
        }
    }

    /// Ends the stream if the client has lost the permission for a watch. etcd's Go client drops
    /// the reason of a cancellation, but opens its watches again after `Unavailable`, and reports
    /// those that are rejected.
    fn check_permissions(&mut self) -> Result<(), Status> {
        self.auth_changes.mark_unchanged();
        let permitted = self.watches.values().try_for_each(|watch| (self.permit)(&watch.filter));
        permitted.map_err(|denial| Status::unavailable(denial.message()))
    }

    /// Removes a watch, and returns whether it existed.
    fn remove_watch(&mut self, id: i64) -> bool {
        let watch = self.watches.remove(&id);
        if let Some(watch) = &watch {
            self.hub.remove(&watch.filter, id, &self.mailbox);
        }
        watch.is_some()
    }

    /// Reads a watch's next events, starting no earlier than `due.revision`.
    ///
    /// # Errors
    ///
    /// Returns an error if the events cannot be read, or the client may no longer read them.
    async fn read(&mut self, due: DueWatch) -> Result<(), Status> {
        let id = due.id;
        let Some(watch) = self.watches.get_mut(&id) else {
            return Ok(());
        };
        let read = self.hub.read(&self.mailbox, due, &watch.filter, &mut watch.next);
        let Some((events, up_to, memory)) = read.await? else {
            self.end_compacted(id);
            return Ok(());
        };
        // The events may follow a change that has revoked the permission for them.
        if self.auth_changes.has_changed().unwrap_or(true) {
            self.check_permissions()?;
        }
        let Some(watch) = self.watches.get_mut(&id).filter(|_| !events.is_empty()) else {
            return Ok(());
        };
        watch.is_idle = false;
        self.memory = memory;
        let parts = if watch.may_split { split(events) } else { vec![events] };
        let last = parts.len() - 1;
        for (number, events) in parts.into_iter().enumerate() {
            self.responses.push_back(WatchResponse {
                watch_id: id,
                events,
                fragment: number < last,
                ..self.response(up_to)
            });
        }
        Ok(())
    }

    /// Cancels a watch whose next events have been compacted.
    fn end_compacted(&mut self, id: i64) {
        self.remove_watch(id);
        let compact_revision = self.hub.compacted();
        self.responses.push_back(WatchResponse {
            watch_id: id,
            canceled: true,
            compact_revision,
            // As in etcd, this response has revision 0.
            ..self.response(0)
        });
    }

    /// Answers a pending progress request once all watches have sent their events up to the
    /// request's revision. As in etcd, a watch that starts at a future revision delays the
    /// response, because the client would otherwise assume that this watch has also reached the
    /// reported revision.
    fn respond_to_progress(&mut self) {
        let Some(pending_progress) = self.pending_progress else {
            return;
        };
        // Read `dispatched` first, because later revisions may already be in the mailbox.
        let dispatched = self.hub.dispatched();
        let first_due = self.mailbox.first().unwrap_or(i64::MAX);
        let complete = dispatched.min(first_due - 1);
        let has_started = |watch: &Watch| watch.start <= complete + 1;
        if complete >= pending_progress.first && self.watches.values().all(has_started) {
            self.pending_progress = (complete < pending_progress.last)
                .then_some(PendingProgress { first: pending_progress.last, ..pending_progress });
            self.responses
                .push_back(WatchResponse { watch_id: NO_WATCH, ..self.response(complete) });
        }
    }

    /// Sends a progress notification to each idle watch that requested progress notifications.
    fn report_idle(&mut self) {
        let dispatched = self.hub.dispatched();
        let mut watches = std::mem::take(&mut self.watches);
        for (&watch_id, watch) in watches.iter_mut().filter(|(_, watch)| watch.wants_progress) {
            let was_idle = std::mem::replace(&mut watch.is_idle, true);
            let has_all = watch.start <= dispatched + 1 && !self.mailbox.has(watch_id);
            if was_idle && has_all {
                self.responses.push_back(WatchResponse { watch_id, ..self.response(dispatched) });
            }
        }
        self.watches = watches;
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        for (id, watch) in &self.watches {
            self.hub.remove(&watch.filter, *id, &self.mailbox);
        }
    }
}

/// Formats an error as the official Go client does.
fn reason(status: &Status) -> String {
    let code = format!("{:?}", status.code());
    format!("rpc error: code = {code} desc = {}", status.message())
}

fn event_filter(request: &WatchCreateRequest) -> EventFilter {
    let has_filter = |filter: FilterType| request.filters.contains(&(filter as i32));
    let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() };
    EventFilter {
        key,
        range_end: request.range_end.clone(),
        puts: !has_filter(FilterType::Noput),
        deletions: !has_filter(FilterType::Nodelete),
        prev_kv: request.prev_kv,
    }
}

fn split(events: Vec<Event>) -> Vec<Vec<Event>> {
    let mut parts = vec![Vec::new()];
    let mut bytes = 0;
    for event in events {
        let length = event.encoded_len();
        if bytes > 0 && bytes + length > FRAGMENT_BYTES {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += length;
        parts.last_mut().expect("list of parts should not be empty").push(event);
    }
    parts
}
