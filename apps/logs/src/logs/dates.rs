//! Determines the date up to which lines may be deleted by age.
//!
//! Cluster time is unsuitable, because one host with a wrong clock can advance it permanently.
//! Instead, each replica reports its host's date through the log.

use std::collections::BTreeSet;

use apps_common::unix_nanos;
use imbl::OrdMap;
use littleraft::Context;
use serde::{Deserialize, Serialize};

use crate::line::{SECOND, Time};

/// The cluster time for which a report counts. It is short, so that hosts whose clocks were wrong
/// at different times do not add up to a majority.
const VALID_FOR: Time = 30 * SECOND;

/// A replica's report of its host's date.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DateReport {
    /// The ID of the replica.
    pub replica: u64,
    /// The date of its host.
    pub date: Time,
    /// The IDs of the current voters, because a state machine has no access to the membership.
    pub voters: BTreeSet<u64>,
}

/// The latest report of each voter.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Dates(OrdMap<u64, Reported>);

/// A date, with the term and the cluster time of the entry that reported it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Reported {
    date: Time,
    term: u64,
    cluster_time: Time,
}

impl Dates {
    /// Returns the date that a replica has reported, if any.
    pub fn get(&self, replica: u64) -> Option<Time> {
        self.0.get(&replica).map(|reported| reported.date)
    }

    /// Records a report. Returns the latest date that a majority of the voters has reached, if a
    /// majority has reported recently.
    pub fn record(&mut self, report: &DateReport, context: &Context) -> Option<Time> {
        let date = report.date;
        let term = context.term;
        let cluster_time = unix_nanos(context.time);
        self.0.insert(
            report.replica,
            Reported {
                date,
                term,
                cluster_time,
            },
        );
        // The term must match too, because cluster time may not count the downtime before a restart
        // or a restore.
        let is_recent = |other: &Reported| {
            other.term == term && cluster_time.saturating_sub(other.cluster_time) < VALID_FOR
        };
        let reports = self
            .0
            .iter()
            .map(|(replica, reported)| (*replica, *reported));
        self.0 = reports
            .filter(|(replica, reported)| report.voters.contains(replica) && is_recent(reported))
            .collect();
        let mut dates: Vec<_> = self.0.values().map(|reported| reported.date).collect();
        dates.sort_unstable();
        dates.into_iter().nth_back(report.voters.len() / 2)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn only_recent_reports_of_voters_count() {
        let mut dates = Dates::default();
        for (case, term, at, voters, replica, date, expected) in [
            ("minority", 1, 0, &[1, 2, 3][..], 1, 900, None),
            ("majority", 1, 0, &[1, 2, 3], 2, 10, Some(10)),
            ("median", 1, 0, &[1, 2, 3], 3, 11, Some(11)),
            ("correction", 1, 0, &[1, 2, 3], 1, 12, Some(11)),
            ("corrected report", 1, 0, &[1, 2, 3], 2, 900, Some(12)),
            ("learner", 1, 0, &[1, 2, 3], 4, 900, Some(12)),
            ("removed member", 1, 0, &[1, 3, 4], 4, 900, Some(12)),
            ("half", 1, 0, &[1, 4], 1, 13, Some(13)),
            ("stale report", 1, VALID_FOR, &[1, 3, 4], 3, 900, None),
            ("earlier term", 2, VALID_FOR, &[1, 3, 4], 1, 900, None),
            ("single replica", 2, VALID_FOR, &[1], 1, 14, Some(14)),
        ] {
            let mut context = Context::new(1, UNIX_EPOCH + Duration::from_nanos(at));
            context.term = term;
            let voters = voters.iter().copied().collect();
            let report = DateReport {
                replica,
                date,
                voters,
            };
            assert_eq!(dates.record(&report, &context), expected, "{case}");
        }
    }
}
