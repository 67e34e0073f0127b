//! The metrics of a host. No series has a group as its label, so their number is constant.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use littleraft::raw::RawStateMachine;

use littleraft::status::{RequestCounts, State, Status};
use littleraft_dashboard::diagnosis::has_role;
use littleraft_groups::HostStatus;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGauge, Registry, Result};

use super::host::{GroupState, Host};
use crate::metrics::{EventMetrics, is_repairing, last_repair_seconds, options, proposal_counters};

/// The name, the description and the value of each gauge.
const GAUGES: &[(&str, &str, fn(&Sample) -> usize)] = &[
    ("groups_open", "Groups that are running.", |sample| sample.count(|_| true)),
    ("groups_led", "Groups that this host leads.", |sample| {
        sample.count(|status| status.state == State::Leader)
    }),
    ("groups_without_leader", "Running groups that have no leader.", |sample| {
        sample.count(|status| status.leader.is_none())
    }),
    ("groups_stopped", "Groups that have stopped, or have failed to start.", |sample| {
        let is_stopped = |group: &&_| matches!(group, GroupState::Stopped | GroupState::Failed);
        sample.groups.iter().filter(is_stopped).count()
    }),
    ("groups_missing", "Groups that list this host, but have no directory on it.", |sample| {
        sample.missing
    }),
    ("groups_repairing", "Groups in which a repair is running.", |sample| {
        sample.count(is_repairing)
    }),
    (
        "last_repair_timestamp_seconds",
        "Unix time at which the last repair started, or 0.",
        |sample| sample.running().map(last_repair_seconds).max().unwrap_or(0) as usize,
    ),
    (
        "groups_without_role",
        "Groups in which this host is neither a voter nor a read replica.",
        |sample| sample.count(|status| !has_role(status)),
    ),
    ("groups_apply_paused", "Groups in which applying fails.", |sample| {
        sample.count(|status| status.apply_error.is_some())
    }),
    ("groups_snapshot_failing", "Groups in which snapshots fail.", |sample| {
        sample.count(|status| status.snapshot_error.is_some())
    }),
    ("groups_with_digest_mismatch", "Groups whose state or responses have differed.", |sample| {
        sample.count(|status| status.digest_mismatch.is_some())
    }),
    ("hosts_down", "Hosts that share a group with this one, and don't respond.", |sample| {
        sample.hosts.iter().filter(|host| !host.is_up).count()
    }),
    ("is_draining", "Whether this host is giving up its leaders.", |sample| {
        sample.hosts.first().is_some_and(|own| own.is_draining).into()
    }),
    ("proposals_pending", "Proposals in progress.", |sample| {
        sample.proposals.values().map(|counts| counts.pending as usize).sum()
    }),
];

/// Adds the metrics of `host` to `registry`.
pub(super) fn register<M: RawStateMachine>(host: &Arc<Host<M>>, registry: &Registry) -> Result<()> {
    let gauges = GAUGES.iter().map(|(name, help, _)| IntGauge::with_opts(options(name, help)));
    let gauges = gauges.collect::<Result<_>>()?;
    let (proposals, counted) = (proposal_counters()?, Mutex::default());
    registry.register(Box::new(HostMetrics {
        host: Arc::downgrade(host),
        gauges,
        proposals,
        counted,
    }))?;
    // Counting events, unlike summing over the groups, never decreases when a group is removed.
    let events = EventMetrics::register(registry)?;
    host.groups.observe(move |_, event| events.observe(event));
    Ok(())
}

/// The state of a host at scrape time.
#[derive(Default)]
struct Sample {
    groups: Vec<GroupState>,
    hosts: Vec<HostStatus>,
    missing: usize,
    proposals: BTreeMap<u64, RequestCounts>,
}

impl Sample {
    fn take<M: RawStateMachine>(host: &Host<M>) -> Self {
        let listing = host.listing();
        let counts = |&group| Some((group, host.groups.get(group).ok()?.proposal_counts()));
        Self {
            groups: listing.all.iter().map(|group| host.state(*group)).collect(),
            hosts: host.groups.hosts(),
            missing: listing.missing.len(),
            proposals: listing.all.iter().filter_map(counts).collect(),
        }
    }

    /// Counts the running groups that satisfy `condition`.
    fn count(&self, condition: fn(&Status) -> bool) -> usize {
        self.running().filter(|status| condition(status)).count()
    }

    fn running(&self) -> impl Iterator<Item = &Status> {
        self.groups.iter().filter_map(|group| match group {
            GroupState::Running(status) => Some(&**status),
            _ => None,
        })
    }
}

struct HostMetrics<M: RawStateMachine> {
    /// The application's registry may outlive the host.
    host: Weak<Host<M>>,
    /// In the order of [`GAUGES`].
    gauges: Vec<IntGauge>,
    proposals: IntCounterVec,
    /// The succeeded and failed proposals of each group at the last scrape.
    counted: Mutex<BTreeMap<u64, [u64; 2]>>,
}

impl<M: RawStateMachine> HostMetrics<M> {
    /// Adds the proposals since the last scrape. A group that restarts counts from zero again.
    fn count_proposals(&self, counted: &mut BTreeMap<u64, [u64; 2]>, sample: &Sample) {
        let counts = sample.proposals.iter();
        let new: BTreeMap<_, _> =
            counts.map(|(id, counts)| (*id, [counts.succeeded, counts.failed])).collect();
        for (index, outcome) in ["succeeded", "failed"].into_iter().enumerate() {
            let increase = |(group, counts): (&u64, &[u64; 2])| {
                let old = counted.get(group).map_or(0, |old| old[index]);
                counts[index].checked_sub(old).unwrap_or(counts[index])
            };
            self.proposals.with_label_values(&[outcome]).inc_by(new.iter().map(increase).sum());
        }
        *counted = new;
    }
}

impl<M: RawStateMachine> Collector for HostMetrics<M> {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges.iter().flat_map(Collector::desc).chain(self.proposals.desc()).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // The lock keeps concurrent scrapes in order.
        let mut counted = self.counted.lock();
        let sample = self.host.upgrade().map(|host| Sample::take(&host)).unwrap_or_default();
        self.count_proposals(&mut counted, &sample);
        for (gauge, (.., value)) in self.gauges.iter().zip(GAUGES) {
            gauge.set(value(&sample) as i64);
        }
        self.gauges.iter().flat_map(Collector::collect).chain(self.proposals.collect()).collect()
    }
}
