//! The watches that are created during a scenario.
//!
//! The two servers differ in how they batch events and when they send responses. A scenario
//! therefore does not compare events after each step. Instead, whenever it needs to compare events,
//! it first waits for all pending events to arrive.

use std::time::Duration;

use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchResponse};
use littleraft_api::mvccpb::Event;
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::common::watches::{Watches, watch};

/// The timeout for receiving an event.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Listener {
    watches: Watches,
    /// A watch on all keys, from which the expected events of the other watches are derived.
    all_keys: Watches,
    history: Vec<Event>,
    received: Vec<ReceivedEvents>,
    /// The revision of the last compaction.
    compacted: i64,
}

/// The events received by one watch.
struct ReceivedEvents {
    id: i64,
    request: WatchCreateRequest,
    /// The start revision.
    start: i64,
    is_open: bool,
    /// Whether the start revision was already compacted, in which case the watch receives only a
    /// cancellation.
    is_too_late: bool,
    count: usize,
    /// The events received since the last comparison.
    new_events: Vec<String>,
}

impl ReceivedEvents {
    /// Returns `true` if the watch must receive `event`.
    fn matches(&self, event: &Event) -> bool {
        let kv = event.kv.as_ref().expect("event should have a key");
        let begin = if self.request.key.is_empty() { &[0] } else { &self.request.key[..] };
        let end = &self.request.range_end[..];
        let has_key = match end {
            [] => kv.key == begin,
            [0] => &kv.key[..] >= begin,
            _ => (begin..end).contains(&&kv.key[..]),
        };
        has_key && kv.mod_revision >= self.start && !self.request.filters.contains(&event.r#type)
    }

    fn has_all(&self, history: &[Event]) -> bool {
        let expected = || history.iter().filter(|event| self.matches(event)).count();
        !self.is_open || (!self.is_too_late && self.count >= expected())
    }
}

impl Listener {
    pub async fn new(channels: [Channel; 2]) -> Self {
        let [first, second] = channels;
        let mut all_keys = Watches::open(first).await;
        all_keys.watch(watch("\0", "\0", 1)).await;
        Self {
            all_keys,
            watches: Watches::open(second).await,
            history: Vec::new(),
            received: Vec::new(),
            compacted: 0,
        }
    }

    /// Cancels the watches that have not received any events. This avoids a race in etcd, where a
    /// compaction may or may not cancel such a watch, depending on whether the server has already
    /// scanned the history for that watch.
    pub async fn end_silent(&mut self) {
        let silent = self.received.iter().filter(|watch| watch.is_open && watch.count == 0);
        let silent: Vec<i64> = silent.map(|watch| watch.id).collect();
        for id in silent {
            self.cancel(id).await;
        }
    }

    pub fn note_compaction(&mut self, revision: i64) {
        self.compacted = revision;
    }

    /// Creates a watch and returns the first response.
    pub async fn watch(&mut self, request: WatchCreateRequest) -> Option<WatchResponse> {
        let create = RequestUnion::CreateRequest(request.clone());
        self.watches.send_request(create).await;
        let created = loop {
            let response = next(&mut self.watches).await?;
            if response.created {
                break response;
            } else {
                self.on_response(response)
            }
        };
        let revision = created.header.as_ref()?.revision;
        let start = match request.start_revision {
            0 => revision + 1,
            start => start,
        };
        self.received.push(ReceivedEvents {
            id: created.watch_id,
            request,
            start,
            is_open: !created.canceled,
            is_too_late: start < self.compacted,
            count: 0,
            new_events: Vec::new(),
        });
        Some(created)
    }

    /// Cancels a watch. The server does not respond if the watch ID is unknown. Watches that have
    /// already ended are skipped, because etcd would send a second cancellation response for them.
    pub async fn cancel(&mut self, watch_id: i64) {
        let has_ended = |watch: &ReceivedEvents| watch.id == watch_id && !watch.is_open;
        if self.received.iter().any(has_ended) {
            return;
        }
        let request = WatchCancelRequest { watch_id };
        self.watches.send_request(RequestUnion::CancelRequest(request)).await;
        let is_open = |watch: &ReceivedEvents| watch.id == watch_id && watch.is_open;
        while self.received.iter().any(is_open) {
            let Some(response) = next(&mut self.watches).await else {
                return;
            };
            self.on_response(response);
        }
    }

    fn on_response(&mut self, response: WatchResponse) {
        let id = response.watch_id;
        let received = self.received.iter_mut().find(|watch| watch.id == id && watch.is_open);
        let received =
            received.unwrap_or_else(|| panic!("response for an unknown watch: {response:?}"));
        received.count += response.events.len();
        let events = response.events.iter().map(|event| format!("{event:?}"));
        received.new_events.extend(events);
        if response.canceled {
            received.is_open = false;
            let revision = response.compact_revision;
            let reason = response.cancel_reason;
            received.new_events.push(format!("canceled ({revision}, {reason:?})"));
        }
    }

    /// Waits until all watches have caught up with revision `newest`, and returns their new events.
    pub async fn sync_watches(&mut self, newest: i64) -> Vec<String> {
        let last = |events: &[Event]| events.last()?.kv.as_ref().map(|kv| kv.mod_revision);
        while last(&self.history).unwrap_or(1) < newest {
            let Some(response) = next(&mut self.all_keys).await else {
                return vec![format!("the watch on all keys did not reach revision {newest}")];
            };
            self.history.extend(response.events);
        }
        while !self.received.iter().all(|watch| watch.has_all(&self.history)) {
            match next(&mut self.watches).await {
                Some(response) => self.on_response(response),
                None => break,
            }
        }
        let updated = self.received.iter_mut().filter(|watch| !watch.new_events.is_empty());
        let received = updated
            .map(|watch| format!("watch {} received {}", watch.id, watch.new_events.join(", ")));
        let received = received.collect();
        for watch in &mut self.received {
            watch.new_events.clear();
        }
        received
    }
}

/// Returns the next response, or `None` on timeout.
async fn next(watches: &mut Watches) -> Option<WatchResponse> {
    let response = timeout(WAIT_TIMEOUT, watches.responses.message()).await.ok()?;
    response.expect("stream should continue")
}
