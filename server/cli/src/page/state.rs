//! The cluster state, assembled from each member's reports about itself.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::Member;
use littleraft_dashboard::frame::{Condition, Frame, MemberRole, PageEvent, Replica, State};

use super::members::{Report, Update};

/// The time without a report after which a member is considered unresponsive. Members report ten
/// times per second.
const SILENCE: Duration = Duration::from_millis(2500);

/// The cluster state as last reported by its members.
#[derive(Default)]
pub struct ClusterState {
    replicas: BTreeMap<String, LatestReport>,
    events: Vec<PageEvent>,
}

/// The latest report from a replica.
#[derive(Default)]
struct LatestReport {
    replica: Replica,
    last_contact: Option<Instant>,
    /// The incarnation number and timestamp of the report. They are used to skip reports that a
    /// member resends after a reconnect.
    said: (u64, f64),
}

impl ClusterState {
    /// Applies an update.
    pub fn learn(&mut self, news: Update) {
        match news {
            Update::Report(_, said) => said.into_iter().for_each(|said| self.record(said)),
            Update::Lost(member) => {
                if let Some(last) = self.replicas.get_mut(&id(member)) {
                    last.last_contact = None;
                }
            }
            Update::Members(members) => self.list(&members),
        }
    }

    /// Records a member's report.
    pub fn record(&mut self, Report { frame, start }: Report) {
        for replica in frame.replicas {
            let last = self.replicas.entry(replica.id.clone()).or_default();
            last.last_contact = Some(Instant::now());
            if last.said.0 == start && frame.time <= last.said.1 {
                continue;
            }
            last.said = (start, frame.time);
            let name = std::mem::take(&mut last.replica.name);
            last.replica = Replica { name, ..replica };
            self.events.extend(frame.events.iter().cloned());
        }
    }

    /// Updates the membership.
    fn list(&mut self, members: &[Member]) {
        for member in members {
            let id = id(member.id);
            let replica = &mut self.replicas.entry(id.clone()).or_default().replica;
            replica.id = id.clone();
            replica.name = if member.name.is_empty() {
                id
            } else {
                member.name.clone()
            };
            replica.part = match (member.is_witness, member.is_learner) {
                (true, _) => MemberRole::Witness,
                (false, true) => MemberRole::Learner,
                (false, false) => MemberRole::Voter,
            };
        }
        let is_member = |known: &String| members.iter().any(|member| id(member.id) == *known);
        self.replicas
            .retain(|known, last| is_member(known) || last.is_in_contact());
        for (known, last) in &mut self.replicas {
            if !is_member(known) {
                last.replica.part = MemberRole::None;
            }
        }
    }

    /// Returns the current cluster state as a frame with the timestamp `time`.
    pub fn frame(&mut self, time: f64) -> Frame {
        let replicas = self.replicas.values().map(|last| self.shown(last));
        let mut replicas: Vec<Replica> = replicas.collect();
        replicas.sort_by_key(|replica| (replica.name.len(), replica.name.clone()));
        Frame {
            time,
            replicas,
            messages: Vec::new(),
            events: std::mem::take(&mut self.events),
        }
    }

    fn shown(&self, last: &LatestReport) -> Replica {
        let mut replica = last.replica.clone();
        if !last.is_in_contact() {
            replica.condition = Condition::Silent;
            // A witness has no client URL, so its state is taken from the leader's report.
            if replica.part == MemberRole::Witness
                && let Some(flushed) = self.flushed_at(&replica.id)
            {
                replica.condition = Condition::Runs;
                replica.log.written = flushed;
                replica.log.flushed = flushed;
            }
        }
        replica
    }

    /// Returns a follower's last durable index, if the follower is responding to the leader.
    fn flushed_at(&self, id: &str) -> Option<u64> {
        let leaders = self.replicas.values().filter(|last| last.is_in_contact());
        let leaders = leaders.filter(|last| last.replica.state == State::Leader);
        let mut followers = leaders.flat_map(|last| &last.replica.followers);
        followers
            .find(|follower| follower.id == id)
            .map(|follower| follower.flushed)
    }
}

impl LatestReport {
    fn is_in_contact(&self) -> bool {
        self.last_contact
            .is_some_and(|last_contact| last_contact.elapsed() < SILENCE)
    }
}

/// Formats a member ID in the same way as log messages.
fn id(id: u64) -> String {
    match u32::try_from(id) {
        Ok(short) => short.to_string(),
        Err(_) => format!("{id:x}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(id: &str, time: f64, term: u64, start: u64) -> Report {
        let event = PageEvent {
            time,
            ..PageEvent::default()
        };
        let replica = Replica {
            id: id.into(),
            term,
            ..Replica::default()
        };
        let frame = Frame {
            time,
            replicas: vec![replica],
            events: vec![event],
            ..Frame::default()
        };
        Report { frame, start }
    }

    #[test]
    fn repeated_reports_are_ignored() {
        let mut known = ClusterState::default();
        known.record(said("1", 10.0, 1, 7));
        known.record(said("1", 20.0, 2, 7));
        assert_eq!(known.frame(20.0).events.len(), 2);
        // After a reconnect, the member resends an old report.
        known.record(said("1", 10.0, 1, 7));
        let frame = known.frame(30.0);
        assert_eq!((frame.events.len(), frame.replicas[0].term), (0, 2));
        // After a restart, the member's clock has gone backwards.
        known.record(said("1", 5.0, 3, 8));
        let frame = known.frame(40.0);
        assert_eq!((frame.events.len(), frame.replicas[0].term), (1, 3));
    }

    #[test]
    fn silent_members_keep_their_role() {
        let member = |id, is_learner, is_witness| Member {
            id,
            is_learner,
            is_witness,
            ..Member::default()
        };
        let mut known = ClusterState::default();
        known.list(&[
            member(1, false, false),
            member(2, true, false),
            member(3, false, true),
        ]);
        let parts = |frame: Frame| {
            frame
                .replicas
                .into_iter()
                .map(|replica| (replica.part, replica.condition))
        };
        let shown: Vec<_> = parts(known.frame(0.0)).collect();
        let silent = [MemberRole::Voter, MemberRole::Learner, MemberRole::Witness]
            .map(|role| (role, Condition::Silent));
        assert_eq!(shown, silent);

        let mut leader = said("1", 1.0, 1, 7);
        leader.frame.replicas[0].state = State::Leader;
        let follower = littleraft_dashboard::frame::Follower {
            id: "3".into(),
            flushed: 9,
            ..Default::default()
        };
        leader.frame.replicas[0].followers.push(follower);
        known.record(leader);
        let frame = known.frame(1.0);
        assert_eq!(frame.replicas[2].condition, Condition::Runs);
        assert_eq!(frame.replicas[2].log.flushed, 9);
    }
}
