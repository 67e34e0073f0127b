//! Records the status and the events of one replica.
//!
//! The replica's threads only queue events. A separate thread samples the status after each event,
//! and ten times per second. While a dashboard is open, it also reads once per second.

use std::mem::take;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use axum::body::Body;
use futures_util::{Stream, StreamExt, stream};
use littleraft::Builder;
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft::request::WeakReplica;
use littleraft::status::{Event, State, Status};
use parking_lot::Mutex;

use super::clock::now;
use super::events::page_event;
use super::feed::Feed;
use super::report::Report;
use super::sampler::Sampler;
use crate::frame::PageEvent;

/// The number of reports with events or a change of health that are retained for new subscribers.
const HISTORY_MAX: usize = 1000;
const INTERVAL: Duration = Duration::from_millis(100);
/// The limits of the queues between two samples.
const EVENTS_MAX: usize = 100;
const SYNCS_MAX: usize = 4096;

/// The recent history of one replica. Clones share it.
///
/// [`Dashboard::attach`](crate::Dashboard::attach) creates its own recorder. Use this type directly
/// to create the [router](crate::Dashboard::router) after the replica has started.
#[derive(Clone)]
pub struct Recorder(Arc<Shared>);

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").finish_non_exhaustive()
    }
}

struct Shared {
    reports: Feed<Report>,
    queued: Mutex<Queued>,
}

/// The observations since the last sample.
#[derive(Default)]
struct Queued {
    events: Vec<PageEvent>,
    syncs: Vec<Duration>,
    /// Set by the replica's last event, which follows the change of its status.
    has_stopped: bool,
}

impl Default for Recorder {
    fn default() -> Self {
        Self(Arc::new(Shared { reports: Feed::new(HISTORY_MAX), queued: Mutex::default() }))
    }
}

impl Recorder {
    /// Records the replica that `builder` starts, until it stops. Call this once per recorder.
    ///
    /// # Panics
    /// Panics if a thread cannot be created.
    pub fn attach<M: RawStateMachine>(&self, builder: Builder<M>) -> Builder<M> {
        let (waker, wakeups) = sync_channel(1);
        let shared = Arc::clone(&self.0);
        let replica = builder.weak_replica();
        thread::spawn(move || {
            shared.sample_until_stopped(&replica, &wakeups);
            shared.reports.close();
        });
        let shared = Arc::clone(&self.0);
        builder.observer(move |event| {
            if shared.queue(event) {
                // If the channel is full, a wakeup is already pending.
                let _ = waker.try_send(());
            }
        })
    }

    /// Returns the body of the `reports` endpoint, which [`Peers::open`](crate::Peers::open) reads
    /// on other members. It ends when the replica stops.
    pub fn reports(&self) -> Body {
        Body::from_stream(self.batches().map(|batch| {
            let mut line = serde_json::to_vec(&batch).expect("reports should serialize to JSON");
            line.push(b'\n');
            Ok::<_, !>(line)
        }))
    }

    /// Returns the history as one batch, followed by a batch for each new report.
    pub(super) fn batches(&self) -> impl Stream<Item = Vec<Arc<Report>>> + Send + use<> {
        let (history, future) = self.0.reports.subscribe();
        stream::iter([history]).chain(future.map(|report| vec![report]))
    }
}

impl Shared {
    /// Queues an event, and returns whether it appears in the timeline.
    fn queue(&self, event: &Event) -> bool {
        if let Event::Synced { latency, .. } = event {
            push_bounded(&mut self.queued.lock().syncs, *latency, SYNCS_MAX);
        }
        let Some(shown) = page_event(now, event) else {
            return false;
        };
        let mut queued = self.queued.lock();
        push_bounded(&mut queued.events, shown, EVENTS_MAX);
        queued.has_stopped |= matches!(event, Event::Stopped(_));
        true
    }

    /// `wakeups` disconnects when the builder or the replica drops its observer.
    fn sample_until_stopped<M: RawStateMachine>(
        &self,
        replica: &WeakReplica<M>,
        wakeups: &Receiver<()>,
    ) {
        let mut sampler = Sampler::new();
        let mut latest = None;
        let mut retained = Report::default();
        while wakeups.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Disconnected) {
            let Queued { events, syncs, has_stopped } = take(&mut *self.queued.lock());
            let replica = replica.upgrade();
            sampler.probe(if self.reports.has_subscribers() { replica.as_ref() } else { None });
            let status = replica.map(|replica| replica.status());
            latest = status.or_else(|| latest.take().map(without_role));
            let Some(status) = &latest else { continue };
            let events = with_replica(events, status.id);
            let report = Report { events, ..sampler.report(status, syncs) };
            // Past frames consist of retained reports, which need each change of health.
            let is_retained = !report.events.is_empty() || !report.has_health_of(&retained);
            if is_retained {
                retained = report.clone();
            }
            self.reports.publish(report, is_retained);
            if has_stopped {
                return;
            }
        }
    }
}

/// Adapts the latest status of a replica that is stopping because its last handle was dropped.
fn without_role(mut status: Status) -> Status {
    status.state = State::Follower;
    status.leader = None;
    status.followers.clear();
    status
}

fn with_replica(mut events: Vec<PageEvent>, id: ReplicaId) -> Vec<PageEvent> {
    for event in &mut events {
        event.replica = Some(id.to_string());
    }
    events
}

fn push_bounded<T>(queue: &mut Vec<T>, item: T, limit: usize) {
    if queue.len() < limit {
        queue.push(item);
    }
}
