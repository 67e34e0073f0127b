//! Publishes the changes of a replica's lifecycle: joining, starting, repairing and stopping.

use littleraft_core::join::JoinRejection;
use littleraft_core::{Member, Membership, Now, Raft, State};

use super::{Inner, SharedStatus, replace};
use crate::error::{JoinCause, JoinError, Rejected, StopReason, Unavailable};
use crate::status::event::{Event, Repair};
use crate::status::types::Status;

/// The states of a replica's lifecycle.
pub(super) enum Phase {
    /// The replica has not run as a member yet.
    Opening,
    Running,
    /// The member has stopped for this reason, and a repair is expected to restart it.
    Repairing(StopReason, Repair),
    Stopped(StopReason),
}

impl SharedStatus {
    /// Publishes why the replica has not entered a cluster, and the members that it expects.
    pub(crate) fn set_joining(
        &self,
        cluster_id: Option<u64>,
        is_empty: bool,
        members: &[Member],
        error: &JoinCause,
    ) {
        let has_changed = self.change(|inner| {
            let status = &mut inner.status;
            let previous = status.joining.as_ref().map(JoinError::join_cause);
            if previous == Some(error) && status.stored_membership.members == members {
                return false;
            }
            if let Some(JoinCause::Rejected { .. }) = previous {
                status.rejected = None;
            }
            status.joining = Some(error.clone().into());
            match error {
                JoinCause::Rejected { reason: JoinRejection::InProgress, .. } => {}
                JoinCause::Rejected { by, reason } => {
                    status.rejected = Some(Rejected::new(*by, reason.to_string().into()));
                }
                _ => {}
            }
            status.cluster_id = cluster_id;
            status.is_empty = is_empty;
            let stored = Membership::clone(&status.stored_membership);
            status.set_membership(Membership { members: members.to_vec(), ..stored });
            if let Phase::Repairing(_, repair) = &mut inner.phase {
                repair.waiting = Some(error.to_string());
            }
            true
        });
        if !has_changed {
            // Discard cancelled waits, because a handle in one of them keeps the replica running.
            self.evaluate_conditions();
        }
    }

    /// Publishes that a peer has rejected a connection from a joining replica.
    pub(crate) fn set_rejected(&self, rejected: Rejected) {
        self.change(|inner| replace(&mut inner.status.rejected, Some(rejected)));
    }

    /// Publishes the status of a member that starts. The waiters are kept, and the revision rises.
    pub(crate) fn record_member_start(&self, raft: &Raft, time: Now, repair: Option<Repair>) {
        let config = raft.config();
        self.change(|inner| {
            inner.phase = Phase::Running;
            inner.status = Status {
                cluster_id: Some(config.cluster),
                revision: inner.status.revision,
                digest_mismatch: inner.status.digest_mismatch,
                applied: raft.last_applied(),
                repair: repair.clone(),
                ..Status::new(config.id.replica, config.timing)
            };
            inner.status.set_membership(raft.membership().clone());
            inner.synced = None;
            inner.started_at = Some(raft.last_contact());
            inner.publish(raft, time, None);
            true
        });
        if let Some(repair) = repair.filter(|repair| repair.finished_at.is_none()) {
            self.emit(&Event::Repair(repair));
        }
    }

    /// Publishes why the member stops. A repair follows if the reason is corruption. Only the first
    /// call for each run has an effect.
    pub(crate) fn record_member_stop(&self, reason: StopReason) {
        let now = self.lock().host.now().wall;
        let phase = match reason.corruption().map(String::from) {
            Some(cause) if self.is_self_healing => {
                Phase::Repairing(reason, Repair::new(cause, now))
            }
            _ => Phase::Stopped(reason),
        };
        self.enter(phase, |old| matches!(old, Phase::Opening | Phase::Running));
    }

    /// Publishes the final stop reason, even during a repair, unless there already is one.
    pub(crate) fn record_stop(&self, reason: StopReason) {
        self.enter(Phase::Stopped(reason), |old| !matches!(old, Phase::Stopped(_)));
    }

    /// Publishes why the start has failed, without an event, because its caller gets the error.
    pub(crate) fn record_failed_start(&self, reason: StopReason) {
        self.change(|inner| {
            inner.enter(Phase::Stopped(reason));
            true
        });
    }

    /// Enters a phase in which the member is not running, if `may_leave` accepts the current phase.
    fn enter(&self, phase: Phase, may_leave: fn(&Phase) -> bool) {
        let event = match &phase {
            Phase::Stopped(reason) => Some(Event::Stopped(reason.clone())),
            _ => None,
        };
        let has_changed = self.change(|inner| {
            let is_allowed = may_leave(&inner.phase);
            if is_allowed {
                inner.enter(phase);
            }
            is_allowed
        });
        if has_changed && let Some(event) = event {
            self.observer.emit(&event);
        }
    }

    /// Returns whether the member has stopped for a repair.
    pub(crate) fn is_repairing(&self) -> bool {
        matches!(self.lock().phase, Phase::Repairing(..))
    }

    /// Returns why a request has not reached a leader.
    pub(crate) fn unavailable(&self) -> Unavailable {
        let inner = self.lock();
        match (&inner.phase, &inner.status.rejected, &inner.status.joining) {
            (Phase::Stopped(_), ..) => Unavailable::Stopped,
            (Phase::Repairing(..), ..) => Unavailable::Repairing,
            (_, Some(rejected), _) => Unavailable::Rejected(rejected.clone()),
            (_, _, Some(reason)) => Unavailable::Joining(reason.clone()),
            _ => Unavailable::NoLeader,
        }
    }

    /// Returns why the member has ended, even if a repair follows.
    pub(crate) fn stop_reason(&self) -> Option<StopReason> {
        match &self.lock().phase {
            Phase::Opening | Phase::Running => None,
            Phase::Repairing(reason, _) | Phase::Stopped(reason) => Some(reason.clone()),
        }
    }
}

impl Inner {
    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.status.leader = None;
        self.status.state = State::Follower;
        self.status.followers.clear();
        self.status.others_form_majority = false;
    }
}
