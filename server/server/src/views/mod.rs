//! Publishes this member's state to the dashboard as a sequence of frames.
//!
//! The replica's threads only record events. A single task samples the replica after each event,
//! and ten times per second while a dashboard is open.

mod figures;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use futures_util::{Stream, StreamExt};
use littleraft::cluster::{Member, ReplicaId, Role};
use littleraft::status::{Event, Follower, State, Status};
use littleraft_dashboard::feed::{FrameFeed, now};
use littleraft_dashboard::frame::{self, Frame, Log, MemberRole, PageEvent, Replica, Timer};
use tokio::sync::{Notify, watch};

use self::figures::Samples;
use crate::events::page_event;

/// The number of past frames kept for new subscribers. Each frame contains at least one event.
const PAST_MAX: usize = 1000;
/// The sampling interval while a dashboard is open.
const INTERVAL: Duration = Duration::from_millis(100);

/// This member's frame history and subscribers.
pub struct Views {
    id: ReplicaId,
    /// Identifies this run of the process.
    pub start: u64,
    /// Whether a dashboard is open. The flag is checked for every event, so it must be cheap to
    /// read.
    is_watched: AtomicBool,
    noted: Mutex<PendingEvents>,
    has_events: Notify,
    feed: FrameFeed,
    is_over: watch::Sender<bool>,
}

/// The events and measurements since the last sample.
#[derive(Default)]
struct PendingEvents {
    events: Vec<PageEvent>,
    measured: Samples,
}

impl Views {
    /// Creates an empty history for the replica `id`.
    pub fn new(id: ReplicaId) -> Arc<Self> {
        Arc::new(Self {
            id,
            start: started(),
            is_watched: AtomicBool::new(false),
            noted: Mutex::default(),
            has_events: Notify::new(),
            feed: FrameFeed::with_history(PAST_MAX),
            is_over: watch::Sender::new(false),
        })
    }

    /// Records a replica event.
    pub fn on_event(&self, event: &Event) {
        if self.is_watched.load(Ordering::Relaxed) {
            lock(&self.noted).measured.on_event(event);
        }
        if let Some(shown) = page_event(now, self.id, event) {
            lock(&self.noted).events.push(shown);
            self.has_events.notify_one();
        }
    }

    /// Records the end-to-end latency of a write.
    pub fn answered(&self, time: Duration) {
        if self.is_watched.load(Ordering::Relaxed) {
            lock(&self.noted).measured.answered(time);
        }
    }

    /// Returns the recent frames, and a stream of new frames that ends when the replica stops.
    pub fn watch(
        &self,
    ) -> (
        Vec<Arc<Frame>>,
        impl Stream<Item = Arc<Frame>> + Send + use<>,
    ) {
        let (past, now) = self.feed.watch();
        // Wake the sampling task, which sleeps while no dashboard is open.
        self.has_events.notify_one();
        let mut is_over = self.is_over.subscribe();
        let now = now.take_until(Box::pin(async move {
            drop(is_over.wait_for(|over| *over).await);
        }));
        (past, now)
    }

    /// Samples the replica until it stops or `stopping` is set. `status` also returns the time
    /// since which the archive has been lagging.
    pub async fn run(
        &self,
        status: impl Fn() -> (Status, Option<SystemTime>),
        mut stopping: watch::Receiver<bool>,
    ) {
        // This is called again after a repair.
        self.is_over.send_replace(false);
        tokio::select! {
            () = self.sample_loop(status) => {}
            _ = stopping.wait_for(|stop| *stop) => {}
        }
        self.is_over.send_replace(true);
    }

    async fn sample_loop(&self, status: impl Fn() -> (Status, Option<SystemTime>)) {
        loop {
            let is_watched = self.feed.watchers() > 0;
            self.is_watched.store(is_watched, Ordering::Relaxed);
            if is_watched {
                drop(tokio::time::timeout(INTERVAL, self.has_events.notified()).await)
            } else {
                self.has_events.notified().await
            }
            let (status, behind_since) = status();
            let behind_since =
                behind_since.and_then(|since| since.duration_since(SystemTime::UNIX_EPOCH).ok());
            let (events, figures) = {
                let mut noted = lock(&self.noted);
                let figures = noted.measured.figures(status.committed);
                (std::mem::take(&mut noted.events), figures)
            };
            self.feed.publish(Frame {
                time: now(),
                replicas: vec![Replica {
                    figures,
                    archive_behind_since: behind_since.map(|since| since.as_secs_f64() * 1e3),
                    ..seen(&status)
                }],
                messages: Vec::new(),
                events,
            });
            if status.stopped.is_some() {
                return;
            }
        }
    }
}

/// Returns the replica's dashboard state. The name is filled in by the subscriber.
fn seen(status: &Status) -> Replica {
    let own = status.members.iter().find(|member| member.id == status.id);
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    Replica {
        id: status.id.to_string(),
        state: state(status.state),
        part: own.map_or(MemberRole::None, part),
        term: status.term,
        leader: status.leader.map(|leader| leader.to_string()),
        log: Log {
            written: status.last_index,
            flushed: status.durable,
            committed: status.committed,
            applied: status.applied,
            terms: Vec::new(),
        },
        timer: (status.state != State::Leader).then(|| Timer {
            elapsed: ms(status.since_last_contact),
            timeout: ms(status.election_timeout),
        }),
        followers: status.followers.iter().map(follower).collect(),
        ..Replica::default()
    }
}

/// Converts a Raft state to the dashboard's type.
fn state(state: State) -> frame::State {
    match state {
        State::Follower => frame::State::Follower,
        State::PreCandidate => frame::State::PreCandidate,
        State::Candidate => frame::State::Candidate,
        State::Leader => frame::State::Leader,
    }
}

/// Returns a member's role in the cluster.
fn part(member: &Member) -> MemberRole {
    match member.role {
        _ if member.witness => MemberRole::Witness,
        Some(Role::Voter) => MemberRole::Voter,
        _ => MemberRole::Learner,
    }
}

fn follower(follower: &Follower) -> frame::Follower {
    frame::Follower {
        id: follower.id.to_string(),
        flushed: follower.durable,
        round_trip: follower.round_trip.map(|time| time.as_secs_f64() * 1e3),
        gets_snapshot: follower.needs_snapshot,
    }
}

/// Returns a number that is unique to this run of the server.
fn started() -> u64 {
    let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    time.map_or(0, |time| time.as_nanos() as u64)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
