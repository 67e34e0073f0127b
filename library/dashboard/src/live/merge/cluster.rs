//! The state of the cluster, assembled from each member's latest report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::health::leader;
use super::sources::{Source, Update};
use crate::frame::{Condition, Follower, Frame, MemberRole, PageEvent, Replica, State};
use crate::live::report::Report;

/// The time after which a report is outdated. Members report ten times per second.
const REPORT_TIMEOUT: Duration = Duration::from_millis(2500);

#[derive(Default)]
pub struct ClusterState {
    /// The latest report of each replica, by ID.
    latest: BTreeMap<String, Latest>,
    /// The events since the last frame.
    events: Vec<PageEvent>,
    /// The cluster of this process's replica, or `None` if it is unknown.
    own_cluster: Option<u64>,
    has_own_replica_stopped: bool,
}

struct Latest {
    report: Arc<Report>,
    source: Source,
    received_at: Instant,
    is_connected: bool,
}

impl Latest {
    fn is_recent(&self) -> bool {
        self.received_at.elapsed() < REPORT_TIMEOUT
    }

    fn is_current(&self) -> bool {
        self.is_connected && self.is_recent()
    }
}

impl ClusterState {
    pub fn update(&mut self, (source, batch): Update) {
        let Some(batch) = batch else {
            self.has_own_replica_stopped |= source == Source::Own;
            for latest in self.latest.values_mut().filter(|latest| latest.source == source) {
                latest.is_connected = false;
            }
            return;
        };
        for report in batch {
            self.record(&source, report);
        }
    }

    pub fn has_own_replica_stopped(&self) -> bool {
        self.has_own_replica_stopped
    }

    /// Ignores the replicas of other clusters from now on. A wrong URL could otherwise mix two
    /// clusters, whose IDs may be the same.
    pub fn set_own_cluster(&mut self, cluster: Option<u64>) {
        if cluster.is_some() {
            self.own_cluster = cluster;
            let is_own = |latest: &Latest| [None, cluster].contains(&latest.report.cluster);
            self.latest.retain(|_, latest| is_own(latest));
        }
    }

    fn record(&mut self, source: &Source, report: Arc<Report>) {
        if *source == Source::Own {
            self.set_own_cluster(report.cluster);
        }
        let is_foreign =
            self.own_cluster.zip(report.cluster).is_some_and(|(own, other)| own != other);
        let is_repeated = self.latest.get(&report.replica.id).is_some_and(|latest| {
            latest.report.run == report.run && latest.report.micros >= report.micros
        });
        if is_foreign || is_repeated {
            return;
        }
        // A source describes one replica at a time, which bounds the size of a frame.
        self.latest.retain(|_, latest| latest.source != *source);
        self.events.extend(report.events.iter().cloned());
        let latest = Latest {
            source: source.clone(),
            received_at: Instant::now(),
            is_connected: true,
            report,
        };
        self.latest.insert(latest.report.replica.id.clone(), latest);
    }

    /// Returns a frame with all members, and with the other replicas that still report.
    pub fn frame(&mut self, time: f64, has_peers: bool) -> Frame {
        let newest = self.latest.values().max_by_key(|latest| {
            // A replica without a cluster knows at most the members that it expects.
            let has_cluster = latest.report.cluster.is_some();
            (has_cluster, latest.is_current(), latest.report.members_version)
        });
        let no_members = BTreeMap::new();
        let members = newest.map_or(&no_members, |newest| &newest.report.members);
        let reporting = self.reporting().map(|replica| &replica.id);
        let ids: BTreeSet<&String> = members.keys().chain(reporting).collect();
        let replicas = ids.into_iter().map(|id| Replica {
            id: id.clone(),
            name: id.clone(),
            role: members.get(id).copied().unwrap_or(MemberRole::None),
            ..self.replica(id, has_peers)
        });
        let mut replicas: Vec<Replica> = replicas.collect();
        mark_cut_off(&mut replicas);
        Frame { time, replicas, events: std::mem::take(&mut self.events), ..Frame::default() }
    }

    fn current_reports(&self) -> impl Iterator<Item = &Report> {
        self.latest.values().filter(|latest| latest.is_current()).map(|latest| &*latest.report)
    }

    fn reporting(&self) -> impl Iterator<Item = &Replica> {
        self.current_reports().map(|report| &report.replica)
    }

    /// Returns the best available description of a replica.
    fn replica(&self, id: &str, has_peers: bool) -> Replica {
        match self.latest.get(id) {
            Some(latest) if latest.is_current() => latest.report.replica.clone(),
            // The other replicas may not have noticed yet that it has failed.
            Some(latest) if latest.is_recent() => self.last_known(id, Condition::Silent),
            // Only its dashboard may be unreachable.
            _ => (self.infer_follower(id).or_else(|| self.infer_leader(id)))
                .unwrap_or_else(|| self.last_known(id, self.condition_of_absent(has_peers))),
        }
    }

    /// Describes a replica that does not report, with its last report if it has sent one.
    fn last_known(&self, id: &str, condition: Condition) -> Replica {
        let report = self.latest.get(id).map(|latest| &latest.report);
        let reported_at = report.map(|report| report.micros as f64 / 1e3);
        let contacts = self.current_reports().filter_map(|other| other.contacts.get(id).copied());
        let silent_since = contacts.chain(reported_at).max_by(f64::total_cmp);
        let unreported = Replica { is_inferred: true, ..Replica::default() };
        let replica = report.map_or(unreported, |report| report.replica.clone());
        Replica { condition, silent_since, ..replica }
    }

    /// Returns the condition of a member that neither reports nor responds to a replica that does.
    fn condition_of_absent(&self, has_peers: bool) -> Condition {
        // Only a leader is in contact with all members. If there is a leader that does not report,
        // a missing report says nothing about the replica.
        let leader_reports = self.reporting().any(|other| other.state == State::Leader);
        let has_leader = self.reporting().any(|other| current_leader(other).is_some());
        if leader_reports || (has_peers && !has_leader) {
            Condition::Silent
        } else {
            Condition::Unknown
        }
    }

    /// Describes a replica that responds to a leader.
    fn infer_follower(&self, id: &str) -> Option<Replica> {
        // A new leader also lists the members that have not had time to respond.
        let responds = |follower: &Follower| follower.id == id && follower.synced > 0;
        let is_its_leader = |other: &&Replica| other.followers.iter().any(responds);
        let leader = self.reporting().find(is_its_leader)?;
        Some(Replica {
            term: leader.term,
            leader: Some(leader.id.clone()),
            is_inferred: true,
            ..Replica::default()
        })
    }

    /// Describes a replica from which a follower receives heartbeats.
    fn infer_leader(&self, id: &str) -> Option<Replica> {
        let follows = |other: &&Replica| current_leader(other) == Some(id);
        let followers = self.reporting().filter(follows).map(|follower| Follower {
            id: follower.id.clone(),
            synced: follower.log.synced,
            ..Follower::default()
        });
        Some(Replica {
            state: State::Leader,
            term: self.reporting().find(follows)?.term,
            leader: Some(id.into()),
            followers: followers.collect(),
            is_inferred: true,
            ..Replica::default()
        })
    }
}

/// Marks the members that report, but do not respond to a leader that reports too.
fn mark_cut_off(replicas: &mut [Replica]) {
    let Some(leader) = leader(replicas).filter(|leader| !leader.is_inferred) else {
        return;
    };
    let followers = leader.followers.iter().map(|follower| &follower.id);
    let connected: Vec<String> = followers.chain([&leader.id]).cloned().collect();
    for replica in replicas {
        let is_member = replica.role != MemberRole::None;
        if is_member && replica.condition == Condition::Runs && !connected.contains(&replica.id) {
            replica.condition = Condition::CutOff;
        }
    }
}

/// Returns the leader from which a follower currently receives heartbeats.
fn current_leader(follower: &Replica) -> Option<&str> {
    let timer = follower.timer?;
    follower.leader.as_deref().filter(|_| timer.elapsed < timer.timeout)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Condition::{Runs, Silent, Unknown};
    use crate::frame::Timer;

    /// Returns a report with one event, from a member of the cluster 1, 2 and 3.
    fn report(id: &str, run: u64, micros: u64) -> Report {
        let voter = |id: &str| (id.to_owned(), MemberRole::Voter);
        let mut report = Report {
            run,
            micros,
            cluster: Some(7),
            members: ["1", "2", "3"].map(voter).into(),
            events: vec![PageEvent::default()],
            ..Report::default()
        };
        report.replica.id = id.into();
        report
    }

    fn own(report: Report) -> Update {
        (Source::Own, Some(vec![report.into()]))
    }

    fn peer(report: Option<Report>) -> Update {
        (Source::Peer("url".into()), report.map(|report| vec![report.into()]))
    }

    fn conditions(frame: &Frame) -> Vec<Condition> {
        let replicas = frame.replicas.iter();
        replicas.map(|replica| replica.condition).collect()
    }

    #[test]
    fn repeated_reports_are_ignored() {
        let mut cluster = ClusterState::default();
        let mut events_after = |run, micros| {
            cluster.update(peer(Some(report("1", run, micros))));
            cluster.frame(0.0, true).events.len()
        };
        assert_eq!([events_after(7, 10), events_after(7, 20)], [1, 1]);
        // After a reconnect, the member sends its history again.
        assert_eq!([events_after(7, 10), events_after(7, 20)], [0, 0]);
        // After a restart, the member's clock has gone backward.
        assert_eq!(events_after(8, 5), 1);
    }

    #[test]
    fn disconnected_peer_is_silent() {
        let mut cluster = ClusterState::default();
        cluster.update(own(report("1", 1, 1)));
        cluster.update(peer(Some(report("2", 1, 1))));
        assert_eq!(conditions(&cluster.frame(0.0, true)), [Runs, Runs, Silent]);
        cluster.update(peer(None));
        assert_eq!(conditions(&cluster.frame(0.0, true)), [Runs, Silent, Silent]);
    }

    #[test]
    fn replica_of_another_cluster_is_ignored() {
        let mut cluster = ClusterState::default();
        let mut foreign = report("2", 1, 2);
        foreign.cluster = Some(8);
        cluster.update(peer(Some(foreign.clone())));
        cluster.update(own(report("1", 1, 1)));
        foreign.micros += 1;
        cluster.update(peer(Some(foreign)));
        assert_eq!(conditions(&cluster.frame(0.0, true)), [Runs, Silent, Silent]);
    }

    #[test]
    fn leader_without_peers_shows_which_followers_respond() {
        let mut leader = report("1", 1, 1);
        leader.replica.state = State::Leader;
        for (id, synced) in [("2", 0), ("3", 9)] {
            leader.replica.followers.push(Follower {
                id: id.into(),
                synced,
                ..Follower::default()
            });
        }
        let mut cluster = ClusterState::default();
        cluster.update(own(leader));
        assert_eq!(conditions(&cluster.frame(0.0, false)), [Runs, Silent, Runs]);
    }

    #[test]
    fn follower_without_reports_knows_only_its_leader() {
        let mut cluster = ClusterState::default();
        for (elapsed, has_peers, leader) in
            [(50, false, Runs), (60, true, Runs), (500, false, Unknown)]
        {
            let mut follower = report("1", 1, elapsed);
            follower.replica.leader = Some("2".into());
            follower.replica.timer = Some(Timer { elapsed: elapsed as f64, timeout: 400.0 });
            cluster.update(own(follower));
            let frame = cluster.frame(0.0, has_peers);
            assert_eq!(conditions(&frame), [Runs, leader, Unknown]);
            assert_eq!(frame.replicas[1].state == State::Leader, leader == Runs);
        }
    }
}
