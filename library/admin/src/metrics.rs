//! Prometheus metrics. Counters and histograms follow the replica's events, while gauges are read
//! from its status at scrape time.

use std::time::UNIX_EPOCH;

use littleraft::Builder;
use littleraft::raw::RawStateMachine;
use littleraft::request::WeakReplica;
use littleraft::status::{Campaign, Event, State, Status};
use littleraft_dashboard::diagnosis::is_read_replica;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{
    Gauge, Histogram, HistogramOpts, IntCounterVec, IntGauge, Opts, Registry, Result,
    exponential_buckets,
};

/// The name, the description and the value of each gauge that is derived from the status.
const GAUGES: &[(&str, &str, fn(&Status) -> f64)] = &[
    ("has_leader", "Whether a leader is known.", |status| status.leader.is_some().into()),
    ("is_leader", "Whether this is the leader.", |status| (status.state == State::Leader).into()),
    ("is_voter", "Whether this is a voter.", |status| status.is_voter.into()),
    ("is_read_replica", "Whether this is a learner that awaits no promotion.", |status| {
        is_read_replica(status, status.id).into()
    }),
    ("members", "Number of members.", |status| status.membership.members.len() as f64),
    ("term", "Current term.", |status| status.term as f64),
    ("committed_index", "Last committed index.", |status| status.committed as f64),
    ("applied_index", "Last applied index.", |status| status.applied as f64),
    ("log_size_bytes", "Size of the log.", |status| status.log_bytes as f64),
    ("is_apply_paused", "Whether applying fails.", |status| status.apply_error.is_some().into()),
    ("is_snapshot_failing", "Whether snapshots fail.", |status| {
        status.snapshot_error.is_some().into()
    }),
    (
        "has_digest_mismatch",
        "Whether this member's state or responses have differed from another member's.",
        |status| status.digest_mismatch.is_some().into(),
    ),
    (
        "election_timeout_seconds",
        "Effective election timeout, which rises on a slow network.",
        |status| status.election_timeout.as_secs_f64(),
    ),
    ("priority", "Leadership priority.", |status| {
        let own = status.membership.member(status.id);
        own.map_or(0, |own| own.priority).into()
    }),
    ("is_repairing", "Whether a repair is running.", |status| is_repairing(status).into()),
    (
        "last_repair_timestamp_seconds",
        "Unix time at which the last repair started, or 0.",
        |status| last_repair_seconds(status) as f64,
    ),
];

/// Adds the metrics of the replica that `builder` starts to `registry`. Their names start with
/// `little_raft_`. [`Admin`](crate::Admin) calls this function, so call it only in a service that
/// has no admin endpoint.
///
/// # Errors
/// Returns an error if the registry already has the metrics of a replica.
pub fn register_metrics<M: RawStateMachine>(
    builder: Builder<M>,
    registry: &Registry,
) -> Result<Builder<M>> {
    registry.register(Box::new(StatusMetrics::new(builder.weak_replica())?))?;
    let events = EventMetrics::register(registry)?;
    Ok(builder.observer(move |event| events.observe(event)))
}

pub(crate) fn last_repair_seconds(status: &Status) -> u64 {
    let repair = status.repair.as_ref();
    let time = repair.and_then(|repair| repair.started_at.duration_since(UNIX_EPOCH).ok());
    time.unwrap_or_default().as_secs()
}

pub(crate) fn is_repairing(status: &Status) -> bool {
    status.repair.as_ref().is_some_and(|repair| repair.finished_at.is_none())
}

pub(crate) fn options(name: &str, help: &str) -> Opts {
    Opts::new(name, help).namespace("little_raft")
}

/// Returns a counter whose label has these `values`, so that each series starts at zero.
fn counters(options: Opts, label: &str, values: &[&str]) -> Result<IntCounterVec> {
    let counters = IntCounterVec::new(options, &[label])?;
    for value in values {
        counters.with_label_values(&[value]);
    }
    Ok(counters)
}

pub(crate) struct EventMetrics {
    elections: IntCounterVec,
    snapshots: IntCounterVec,
    fsyncs: Histogram,
    round_trips: Histogram,
}

impl EventMetrics {
    pub(crate) fn register(registry: &Registry) -> Result<Self> {
        let add_counters = |name, help, label, values| -> Result<_> {
            let counters = counters(options(name, help), label, values)?;
            registry.register(Box::new(counters.clone()))?;
            Ok(counters)
        };
        let add_histogram = |name, help| -> Result<_> {
            let buckets = exponential_buckets(0.000_1, 2.0, 16)?;
            let options = HistogramOpts::from(options(name, help)).buckets(buckets);
            let histogram = Histogram::with_opts(options)?;
            registry.register(Box::new(histogram.clone()))?;
            Ok(histogram)
        };
        Ok(Self {
            elections: add_counters(
                "elections_total",
                "Total number of elections started by this member.",
                "cause",
                &["timeout", "crash", "transfer"],
            )?,
            snapshots: add_counters(
                "snapshots_total",
                "Total number of snapshots that this member has taken, sent or received.",
                "event",
                &["taken", "sent", "received"],
            )?,
            fsyncs: add_histogram("fsync_duration_seconds", "Latency of a write to the log.")?,
            round_trips: add_histogram("peer_round_trip_seconds", "Round trip to a follower.")?,
        })
    }

    pub(crate) fn observe(&self, event: &Event) {
        let (counters, label) = match event {
            Event::Synced { latency, .. } => return self.fsyncs.observe(latency.as_secs_f64()),
            Event::RoundTrip { time, .. } => return self.round_trips.observe(time.as_secs_f64()),
            Event::SnapshotTaken { .. } => (&self.snapshots, "taken"),
            Event::SnapshotSent { .. } => (&self.snapshots, "sent"),
            Event::SnapshotReceived { .. } => (&self.snapshots, "received"),
            Event::ElectionStarted { cause, .. } => match cause {
                Campaign::Transfer(_) => (&self.elections, "transfer"),
                Campaign::Crash(_) => (&self.elections, "crash"),
                _ => (&self.elections, "timeout"),
            },
            _ => return,
        };
        counters.with_label_values(&[label]).inc();
    }
}

struct StatusMetrics<M: RawStateMachine> {
    replica: WeakReplica<M>,
    /// In the order of [`GAUGES`].
    gauges: Vec<Gauge>,
    pending: IntGauge,
    /// Only describes the counter. Each scrape fills a new one, because a counter cannot be set.
    proposals: IntCounterVec,
}

pub(crate) fn proposal_counters() -> Result<IntCounterVec> {
    let help = "Total number of completed proposals on this member.";
    counters(options("proposals_total", help), "outcome", &[])
}

impl<M: RawStateMachine> StatusMetrics<M> {
    fn new(replica: WeakReplica<M>) -> Result<Self> {
        let gauges = GAUGES.iter();
        let gauges = gauges.map(|(name, help, _)| Gauge::with_opts(options(name, help)));
        Ok(Self {
            replica,
            gauges: gauges.collect::<Result<_>>()?,
            pending: IntGauge::with_opts(options("proposals_pending", "Proposals in progress."))?,
            proposals: proposal_counters()?,
        })
    }
}

impl<M: RawStateMachine> Collector for StatusMetrics<M> {
    fn desc(&self) -> Vec<&Desc> {
        let gauges = self.gauges.iter().flat_map(Collector::desc);
        let others = [self.pending.desc(), self.proposals.desc()];
        gauges.chain(others.concat()).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let proposals = proposal_counters().expect("options should be valid");
        if let Some(replica) = self.replica.upgrade() {
            let status = replica.status();
            let counts = replica.proposal_counts();
            for (gauge, (.., value)) in self.gauges.iter().zip(GAUGES) {
                gauge.set(value(&status));
            }
            self.pending.set(counts.pending as i64);
            for (outcome, count) in [("succeeded", counts.succeeded), ("failed", counts.failed)] {
                proposals.with_label_values(&[outcome]).inc_by(count);
            }
        }
        let gauges = self.gauges.iter().flat_map(Collector::collect);
        let others = [self.pending.collect(), proposals.collect()];
        gauges.chain(others.concat()).collect()
    }
}
