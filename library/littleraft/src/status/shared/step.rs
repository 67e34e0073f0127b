//! Publishes the state of the core and the events after each step of the Raft loop.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use littleraft_core::{Now, Raft, ReplicaId, State};

use super::{Inner, SharedStatus};
use crate::error::Rejected;
use crate::status::event::Event;
use crate::status::event::detail::Detail;
use crate::status::types::Follower;

impl SharedStatus {
    /// Publishes the state of the core after a step.
    pub(crate) fn publish(
        &self,
        raft: &Raft,
        time: Now,
        leader_commit: u64,
        others_form_majority: bool,
        moved: &BTreeMap<ReplicaId, String>,
        rejected: Option<&Rejected>,
    ) {
        let mut inner = self.lock();
        inner.publish(raft, time, rejected);
        inner.freshness.update(raft, leader_commit);
        inner.status.others_form_majority = others_form_majority;
        if inner.status.moved != *moved {
            inner.status.moved.clone_from(moved);
        }
        drop(inner);
        self.evaluate_conditions();
    }

    /// Reports an event, unless it repeats a recent one.
    pub(crate) fn emit(&self, event: &Event) {
        if self.record(event) {
            self.observer.emit(event);
        }
    }

    /// Records what an event shows about the network, and returns whether to report the event.
    fn record(&self, event: &Event) -> bool {
        if let Event::RoundTrip { to, time } = event {
            self.lock().round_trips.insert(*to, *time);
        }
        match event.detail() {
            Some(Detail::Disconnected(id, error)) => {
                let mut inner = self.lock();
                let now = inner.host.monotonic();
                inner.status.membership.member(*id).is_some()
                    && inner.connections.record_failure(now, *id, error.clone())
            }
            Some(Detail::Reconnected(id)) => self.lock().connections.record_connection(*id),
            _ => true,
        }
    }
}

impl Inner {
    pub(super) fn publish(&mut self, raft: &Raft, time: Now, rejected: Option<&Rejected>) {
        self.contact = Some(raft.last_contact());
        self.time = time;
        self.last = raft.last();
        if raft.state() != State::Leader {
            self.round_trips.clear();
        }
        let status = &mut self.status;
        let membership = raft.membership();
        status.first_index = raft.base().index + 1;
        status.last_index = raft.last().index;
        status.durable = raft.durable_index();
        status.election_timeout = raft.election_timeout();
        status.committed = raft.commit_index();
        status.is_voter = raft.is_committed_voter();
        status.is_settled = raft.settled_membership().is_some();
        if raft.last_applied() >= status.applied {
            status.applied_term = raft.term_at(raft.last_applied()).unwrap_or(0);
        }
        status.followers.clear();
        let round_trips = &self.round_trips;
        status.followers.extend(raft.followers().map(|follower| Follower {
            id: follower.id.replica,
            durable: follower.match_index,
            needs_snapshot: follower.needs_snapshot.is_some(),
            snapshot_bytes: follower.snapshot_bytes,
            is_stalled: follower.is_stalled,
            is_eligible_to_lead: follower.is_eligible_to_lead,
            round_trip: round_trips.get(&follower.id.replica).copied(),
        }));
        // While a data directory is being replaced, only the one that is ahead stands for its id.
        status.followers.sort_by_key(|follower| (follower.id, Reverse(follower.durable)));
        status.followers.dedup_by_key(|follower| follower.id);
        let leadership = (raft.state(), raft.term(), raft.leader().map(|id| id.replica));
        let timing = raft.config().timing;
        let has_new_members = status.membership.version != membership.version;
        if (status.state, status.term, status.leader) == leadership
            && status.timing == timing
            && !has_new_members
            && status.rejected.as_ref() == rejected
        {
            return;
        }
        status.rejected = rejected.cloned();
        (status.state, status.term, status.leader) = leadership;
        status.timing = timing;
        if has_new_members {
            status.set_membership(membership.clone());
        }
        status.revision += 1;
    }
}
