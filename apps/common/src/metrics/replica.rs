//! The Prometheus metrics that the server and all apps export.

use littleraft::status::{Campaign, Event, RaftEvent, Repair, Status};
use prometheus::{Gauge, IntCounterVec, IntGauge};

use super::archive::{ARCHIVE_GAUGES, ArchiveGauge};
use super::registrar::{Registrar, signed};

/// The metrics of a replica, its archiver and its process.
pub struct ReplicaMetrics {
    elections: IntCounterVec,
    election_timeout: Gauge,
    priority: IntGauge,
    is_healing: IntGauge,
    last_repair: IntGauge,
    /// In the order of [`ARCHIVE_GAUGES`].
    archive: Vec<IntGauge>,
}

impl ReplicaMetrics {
    /// Registers the metrics.
    pub fn new(to: &Registrar) -> Self {
        #[cfg(target_os = "linux")]
        to.0.register(Box::new(
            prometheus::process_collector::ProcessCollector::for_self(),
        ))
        .expect("metric names should be unique");
        let elections = to.counters(
            "little_raft_elections_total",
            "Total number of elections started by this member.",
            &["cause"],
        );
        for cause in ["timeout", "crash", "transfer"] {
            elections.with_label_values(&[cause]);
        }
        let register = |gauge: &ArchiveGauge| to.gauge(gauge.name, gauge.help);
        Self {
            elections,
            election_timeout: to.add(Gauge::new(
                "little_raft_election_timeout_seconds",
                "Effective election timeout, which rises on a slow network.",
            )),
            priority: to.gauge(
                "little_raft_priority",
                "Leadership priority of this member.",
            ),
            is_healing: to.gauge(
                "little_raft_is_repairing",
                "1 while this member is being repaired, otherwise 0.",
            ),
            last_repair: to.gauge(
                "little_raft_last_repair_timestamp_seconds",
                "Unix time at which this process last detected corruption or an empty data \
                 directory.",
            ),
            archive: ARCHIVE_GAUGES.iter().map(register).collect(),
        }
    }

    /// Updates the metrics from a replica event.
    pub fn on_event(&self, event: &Event) {
        match event {
            Event::Repair(repair) => self.set_repair(repair),
            Event::Raft(RaftEvent::ElectionStarted(cause)) => {
                let cause = match cause {
                    Campaign::Transfer(_) => "transfer",
                    Campaign::Crash(_) => "crash",
                    _ => "timeout",
                };
                self.elections.with_label_values(&[cause]).inc();
            }
            _ => {}
        }
    }

    /// Updates the metrics from the replica's status.
    pub fn set_status(&self, status: &Status) {
        self.election_timeout
            .set(status.election_timeout.as_secs_f64());
        let own = status.members.iter().find(|member| member.id == status.id);
        self.priority.set(own.map_or(0, |own| own.priority.into()));
        // A replica that is stopped for a repair emits no events.
        match &status.repair {
            Some(repair) if repair.finished_at.is_none() => self.set_repair(repair),
            _ => self.is_healing.set(0),
        }
    }

    fn set_repair(&self, repair: &Repair) {
        self.is_healing.set(repair.finished_at.is_none().into());
        let started_at = repair.started_at.duration_since(std::time::UNIX_EPOCH);
        self.last_repair
            .set(signed(started_at.unwrap_or_default().as_secs()));
    }

    /// Updates the archive metrics.
    pub fn set_archive(&self, status: &littleraft_archive::Status) {
        for (gauge, definition) in self.archive.iter().zip(ARCHIVE_GAUGES) {
            gauge.set(signed((definition.value)(status)));
        }
    }
}
