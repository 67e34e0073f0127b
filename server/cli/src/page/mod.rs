//! Collects the state of a running cluster from its members, for display in the dashboard.

mod members;
mod state;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use littleraft_dashboard::feed::{FrameFeed, now};
use littleraft_dashboard::frame::Frame;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use crate::client::Connection;
use members::{Members, Report, Update};
use state::ClusterState;

/// The interval between frames.
const INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait at startup for the members' histories, so that they can be merged in time
/// order.
const PAST_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of frames retained for browsers that connect later.
const PAST_MAX: usize = 5000;

/// A subscription to a cluster's state, which ends on drop.
pub struct ClusterSubscription {
    feed: Arc<FrameFeed>,
    has_past: watch::Receiver<bool>,
    task: AbortHandle,
}

impl Drop for ClusterSubscription {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Starts following the cluster that `endpoints` belong to.
///
/// `connect` is called for every new connection, because the user's token may expire. `adjust` can
/// modify each frame before it is published.
pub fn follow(
    endpoints: Vec<String>,
    connect: impl Fn(Vec<String>) -> Connection + Send + Sync + 'static,
    adjust: impl FnMut(&mut Frame) + Send + 'static,
) -> ClusterSubscription {
    let feed = Arc::new(FrameFeed::with_history(PAST_MAX));
    let members = Members::send_request(endpoints, Arc::new(connect));
    let (past_sent, has_past) = watch::channel(false);
    let task = tokio::spawn(publish_frames(
        members,
        adjust,
        Arc::clone(&feed),
        past_sent,
    ));
    ClusterSubscription {
        feed,
        has_past,
        task: task.abort_handle(),
    }
}

impl ClusterSubscription {
    /// Returns a stream of the retained frames followed by live frames.
    pub async fn watch(&self) -> impl Stream<Item = Arc<Frame>> + Send + use<> {
        // Wait until the history is loaded before subscribing, because the history arrives in one
        // burst that would overflow the subscriber's buffer.
        drop(self.has_past.clone().wait_for(|loaded| *loaded).await);
        let (past, now) = self.feed.watch();
        stream::iter(past).chain(now)
    }
}

async fn publish_frames(
    mut members: Members,
    mut adjust: impl FnMut(&mut Frame),
    feed: Arc<FrameFeed>,
    past_sent: watch::Sender<bool>,
) {
    let mut known = ClusterState::default();
    let mut publish_frames = |known: &mut ClusterState, time| {
        let mut frame = known.frame(time);
        adjust(&mut frame);
        frame
            .events
            .sort_by(|one, other| one.time.total_cmp(&other.time));
        feed.publish(frame);
    };
    for report in past(&mut members, &mut known).await {
        // A member's clock may be ahead of the local clock. Cap the timestamp at the local time, so
        // that later frames stay in order.
        let time = report.frame.time.min(now());
        known.record(report);
        publish_frames(&mut known, time);
    }
    past_sent.send_replace(true);
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            news = members.next() => known.learn(news),
            _ = ticks.tick() => publish_frames(&mut known, now()),
        }
    }
}

/// Returns the members' retained reports, sorted by time.
async fn past(members: &mut Members, known: &mut ClusterState) -> Vec<Report> {
    let deadline = Instant::now() + PAST_TIMEOUT;
    let mut past = Vec::new();
    let (mut awaited, mut answered) = (None::<BTreeSet<u64>>, BTreeSet::new());
    while awaited.as_ref().is_none_or(|all| !all.is_subset(&answered))
        && let Ok(news) = timeout_at(deadline, members.next()).await
    {
        match &news {
            Update::Members(members) => {
                let reachable = members
                    .iter()
                    .filter(|member| !member.client_ur_ls.is_empty());
                awaited = Some(reachable.map(|member| member.id).collect());
            }
            Update::Report(id, _) | Update::Lost(id) => drop(answered.insert(*id)),
        }
        match news {
            Update::Report(_, report) => past.extend(report),
            news => known.learn(news),
        }
    }
    past.sort_by(|one, other| one.frame.time.total_cmp(&other.frame.time));
    past
}
