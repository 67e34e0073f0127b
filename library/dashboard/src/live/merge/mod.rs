//! Merges the reports of all members into frames. All browsers share one merge task, which runs
//! only while one of them is open.

mod cluster;
mod health;
mod peers;
mod sources;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

pub use self::peers::{FixedPeers, Peers};

use self::cluster::ClusterState;
use self::sources::{Source, Sources, Update};
use super::clock::now;
use super::feed::Feed;
use super::recorder::Recorder;
use crate::frame::Frame;

/// The interval between frames.
const INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for the members' histories, so that they can be merged in time order.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of frames with events that are retained for browsers that connect later.
const HISTORY_MAX: usize = 5000;

/// Starts the merge task on demand.
pub struct Merger {
    own: Option<Recorder>,
    peers: Arc<dyn Peers>,
    running: Mutex<Weak<Merge>>,
}

/// A running merge task, which ends on drop.
pub struct Merge {
    frames: Arc<Feed<Frame>>,
    has_history: watch::Receiver<bool>,
    _task: JoinSet<()>,
}

impl Merger {
    pub fn new(own: Option<Recorder>, peers: Arc<dyn Peers>) -> Self {
        Self { own, peers, running: Mutex::default() }
    }

    /// Returns the merge task, and starts it if necessary.
    pub fn get_or_start(&self) -> Arc<Merge> {
        let mut running = self.running.lock();
        running.upgrade().unwrap_or_else(|| {
            let frames = Arc::new(Feed::new(HISTORY_MAX));
            let (history_loaded, has_history) = watch::channel(false);
            let task = MergeTask {
                sources: Sources::new(self.own.clone(), Arc::clone(&self.peers)),
                peers: Arc::clone(&self.peers),
                cluster: ClusterState::default(),
                frames: Arc::clone(&frames),
            };
            let merge = Arc::new(Merge {
                frames,
                has_history,
                _task: JoinSet::from_iter([task.run(history_loaded)]),
            });
            *running = Arc::downgrade(&merge);
            merge
        })
    }
}

impl Merge {
    /// Returns the retained frames, followed by new ones until this process's replica stops.
    pub async fn frames(self: Arc<Self>) -> impl Stream<Item = Arc<Frame>> + Send {
        // The history is published in one burst, which would overflow a subscriber's buffer.
        drop(self.has_history.clone().wait_for(|loaded| *loaded).await);
        let (history, future) = self.frames.subscribe();
        stream::iter(history).chain(future).inspect(move |_| {
            // The stream owns `self`, which keeps the merge task running.
            let _merge = &self;
        })
    }
}

struct MergeTask {
    sources: Sources,
    peers: Arc<dyn Peers>,
    cluster: ClusterState,
    frames: Arc<Feed<Frame>>,
}

impl MergeTask {
    async fn run(mut self, history_loaded: watch::Sender<bool>) {
        self.replay_history().await;
        history_loaded.send_replace(true);
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.cluster.has_own_replica_stopped() {
            tokio::select! {
                update = self.sources.next() => self.cluster.update(update),
                _ = ticks.tick() => {
                    self.sources.refresh();
                    self.publish(now());
                }
            }
        }
        self.publish(now());
        self.frames.close();
    }

    /// Waits for the history of each source, and publishes a frame for each report in time order.
    async fn replay_history(&mut self) {
        let deadline = Instant::now() + HISTORY_TIMEOUT;
        let mut awaited: BTreeSet<Source> = self.sources.all().cloned().collect();
        let mut reports = Vec::new();
        let mut ended = Vec::<Update>::new();
        while !awaited.is_empty() {
            let Ok((source, batch)) = timeout_at(deadline, self.sources.next()).await else {
                break;
            };
            awaited.remove(&source);
            match batch {
                Some(batch) => {
                    reports.extend(batch.into_iter().map(|report| (source.clone(), report)))
                }
                None => ended.push((source, None)),
            }
        }
        if let Some((_, own)) = reports.iter().rfind(|(source, _)| *source == Source::Own) {
            self.cluster.set_own_cluster(own.cluster);
        }
        reports.sort_by_key(|(_, report)| report.micros);
        for (source, report) in reports {
            // A peer's clock may be ahead, which must not put later frames out of order.
            let time = now().min(report.micros as f64 / 1e3);
            self.cluster.update((source, Some(vec![report])));
            self.publish(time);
        }
        for update in ended {
            self.cluster.update(update);
        }
    }

    fn publish(&mut self, time: f64) {
        let has_peers = self.sources.all().any(|source| *source != Source::Own);
        let mut frame = self.cluster.frame(time, has_peers);
        self.peers.adjust(&mut frame);
        frame.health = health::health(&frame.replicas);
        // Sorting by length first puts 10 after 9.
        frame.replicas.sort_by_key(|replica| (replica.name.len(), replica.name.clone()));
        frame.events.sort_by(|a, b| a.time.total_cmp(&b.time));
        let has_events = !frame.events.is_empty();
        self.frames.publish(frame, has_events);
    }
}
