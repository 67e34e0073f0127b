//! Runs on a follower, and checks that the entries that the follower has applied reach the archive.
//!
//! The follower reads the store instead of querying the leader. It therefore also detects a leader
//! that is configured with a different archive URL, with no URL, or with a path that refers to
//! another file system.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use littleraft::Replica;
use littleraft::internal::Backoff;
use littleraft::raw::RawStateMachine;

use super::job::Job;
use super::status::{LAG_TOLERANCE, Progress, WARNING_INTERVAL};
use super::task::Task;
use crate::bucket::Bucket;
use crate::catalog::parse_names;
use crate::error::Result;
use crate::names::{SegmentName, TimelineId};
use crate::segment::ChainEnd;
use crate::time::{Utc, cluster_time, system_time};

/// The interval at which an idle follower reads the store, to detect expired credentials.
const IDLE_INTERVAL: Duration = Duration::from_secs(3_600);
/// The maximum backoff between two searches for the cluster's timeline, in check intervals.
const SEARCH_BACKOFF_MAX: u32 = 12;

pub(super) struct Monitor<M: RawStateMachine> {
    bucket: Bucket,
    replica: Replica<M>,
    progress: Arc<Progress>,
    interval: Duration,
    /// The cluster's timeline and its last known segment.
    known: Option<(TimelineId, ChainEnd)>,
    last_search: Option<Search>,
    backoff: Backoff,
}

/// A completed search for the cluster's timeline.
struct Search {
    finished_at: Instant,
    /// The delay until the next search, if this one has failed or the archive lags.
    retry_after: Duration,
    error: Option<String>,
}

impl<M: RawStateMachine> Monitor<M> {
    pub fn start(job: &Job<M>) -> io::Result<Task<()>> {
        let replica = job.replica.clone();
        let progress = job.progress.clone();
        let interval = job
            .lag_multiple(LAG_TOLERANCE)
            .max(Duration::from_millis(50));
        Task::start("archive-monitor", &job.bucket, move |bucket| {
            let monitor = Self {
                bucket,
                replica,
                progress,
                interval,
                known: None,
                last_search: None,
                backoff: Backoff::new(interval, interval.saturating_mul(SEARCH_BACKOFF_MAX)),
            };
            monitor.run();
        })
    }

    fn run(mut self) {
        let mut warned_at = None::<Instant>;
        let mut first_missed = None;
        loop {
            let applied = self.replica.status().applied;
            let time = cluster_time(&self.replica);
            if !self.sleep() {
                return;
            }
            let Err(reason) = self.check(applied) else {
                self.progress.record_lag(None);
                first_missed = None;
                if warned_at.take().is_some() {
                    tracing::info!("the archive is up to date again");
                }
                continue;
            };
            if self.bucket.cancel.is_cancelled() {
                return;
            }
            let until = self.known.as_ref().map(|(_, end)| end.restorable_until());
            // The `begin` segment has no start time, so it cannot show when the lag started.
            let since = until.filter(|nanos| *nanos > 0);
            let since = since.unwrap_or(*first_missed.get_or_insert(time));
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                let url = &self.bucket.url;
                let since = Utc(system_time(since));
                tracing::warn!("the archive {url} may be missing writes since {since}: {reason}");
                warned_at = Some(Instant::now());
            }
            self.progress.record_lag(Some((since, reason)));
        }
    }

    /// Sleeps for one interval. Returns `false` if the task is canceled.
    fn sleep(&self) -> bool {
        let started_at = Instant::now();
        while started_at.elapsed() < self.interval && !self.bucket.cancel.is_cancelled() {
            thread::park_timeout(self.interval.saturating_sub(started_at.elapsed()));
        }
        !self.bucket.cancel.is_cancelled()
    }

    /// Checks that the archive contains the entry at `index`, and returns the reason if it does
    /// not.
    fn check(&mut self, index: u64) -> Result<(), String> {
        let unreadable =
            |error| format!("this member would be unable to write the archive as leader: {error}");
        let advanced = self.advance(index);
        let is_due = self.last_search.as_ref().is_none_or(|search| {
            let is_failing = search.error.is_some() || !self.is_archived(index);
            let delay = if is_failing {
                search.retry_after
            } else {
                IDLE_INTERVAL
            };
            search.finished_at.elapsed() >= delay
        });
        if is_due {
            let error = self.search().err().map(unreadable);
            self.last_search = Some(Search {
                finished_at: Instant::now(),
                retry_after: self.backoff.advance(),
                error,
            });
        }
        if let Some(search) = &self.last_search
            && let Some(error) = &search.error
        {
            return Err(error.clone());
        }
        if self.is_archived(index) {
            self.backoff.reset();
            return Ok(());
        }
        advanced.map_err(unreadable)?;
        Err(match self.replica.status().leader {
            Some(leader) => format!(
                "the leader, replica {leader}, has a different --archive-url or none, or its \
                 uploads are failing; check the leader's flags and log"
            ),
            None => "there is no leader".into(),
        })
    }

    fn is_archived(&self, index: u64) -> bool {
        let end = self.known.as_ref().map(|(_, end)| end);
        index <= end.map_or(0, |end| end.last.position.index)
    }

    /// Reads the known timeline forward until it covers `index`. This takes three requests, or one
    /// request if the timeline has not advanced.
    fn advance(&mut self, index: u64) -> Result<()> {
        while let Some((timeline, end)) = &mut self.known
            && end.last.position.index < index
            && self.bucket.find(&end.next().path(*timeline))?.is_some()
        {
            let dir = end.next().dir(*timeline);
            let next = end.next().path(*timeline);
            let later = parse_names(&self.bucket.list_after(&dir, &next)?, SegmentName::parse);
            let newest = later.into_iter().fold(end.next(), SegmentName::max);
            *end = self.bucket.end_of(*timeline, newest)?;
        }
        Ok(())
    }

    /// Finds the timeline that this cluster wrote most recently. The search compares data directory
    /// ids as well as the cluster id, because an earlier cluster may have had the same cluster id.
    fn search(&mut self) -> Result<()> {
        let members = self.replica.status().members;
        let cluster = self.replica.status().cluster_id;
        let is_related = |end: &ChainEnd| {
            let mut directories = members.iter().filter_map(|member| member.directory_id);
            directories.any(|id| end.directory_ids.contains(&id))
        };
        let mut ends = Vec::new();
        for timeline in self.bucket.timelines()? {
            if timeline.cluster == cluster {
                let end = self.bucket.chain_end(timeline.id)?.filter(is_related);
                ends.extend(end.map(|end| (timeline.id, end)));
            }
        }
        self.known = ends.into_iter().max_by_key(|(_, end)| end.complete_until);
        Ok(())
    }
}
