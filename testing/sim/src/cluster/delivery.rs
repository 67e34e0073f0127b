//! Delays, drops and duplicates the messages between replicas.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;
use littleraft::transport::Message;
use littleraft_core::join::JoinOutcome;
use littleraft_core::message::{Body, VoteKind};

use super::fault::Fault;
use super::startup::Phase;
use super::world::{SimEvent, World};
use crate::clock::{MICRO, MILLI};

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn send(&mut self, from: u64, to: u64, address: String, message: Message) {
        let environment = if self.faults.allows(Fault::Loss) {
            self.environment
        } else {
            self.environment.without_loss()
        };
        let is_cut = self.network.cut.contains(&(from, to));
        // The sender cannot detect which direction of a link has failed, so a failure in either
        // direction may cause the peer to be reported as unreachable.
        let is_doubted = is_cut || self.network.cut.contains(&(to, from));
        if is_doubted && self.random.chance(300) {
            let after = self.random.below(50 * MILLI);
            self.at(after, SimEvent::Unreachable { id: from, address });
        }
        if is_cut || self.random.chance(environment.loss) {
            return;
        }
        if let Some(links) = &mut self.network.links {
            if let Some(after) = links.transmit(self.now, (from, to), &message, &mut self.random) {
                self.at(after, SimEvent::Arrive(to, Box::new(message)));
            }
            return;
        }
        for _ in 0..=u64::from(self.random.chance(environment.copies)) {
            let is_far = self.hosts.get(&to).is_some_and(|host| host.is_far);
            let late = self.random.chance(environment.late) || is_far;
            let most = if late {
                environment.late_max
            } else {
                environment.delay_max
            };
            let mut after = environment.some(&mut self.random, 20 * MICRO, most);
            let degradation = |id| self.hosts.get(&id)?.degradation;
            if let Some(degradation) = degradation(from).or(degradation(to)) {
                after += degradation.message_delay(&mut self.random);
            }
            if !self.faults.are_active {
                after = self.network.keep_order((from, to), self.now + after) - self.now;
            }
            self.at(after, SimEvent::Arrive(to, Box::new(message.clone())));
        }
    }

    pub(super) fn arrive(&mut self, to: u64, message: &Message) {
        let message = self.carried(message);
        let Some(host) = self.hosts.get_mut(&to) else {
            return;
        };
        match (&host.running, &message.body) {
            (Some(running), Body::Pong(ping, _)) => {
                let sender = running.membership().member(message.from.replica);
                if sender.is_some_and(|member| member.address != ping.target) {
                    self.reach("replica discovered at an unrecorded address");
                }
            }
            (None, _) | (_, Body::Ping(_) | Body::Join(_) | Body::JoinReply(_)) => {}
            _ if message.to.replica.0 != to => {}
            _ => {
                host.received_at = self.now;
                if message.cluster == self.cluster {
                    self.checks.arrives(self.now, &message);
                }
            }
        }
        let is_vote =
            matches!(&message.body, Body::RequestVote(vote) if vote.kind != VoteKind::PreVote);
        if is_vote && self.faults.allows(Fault::Loss) && self.random.chance(10) {
            let after = self.random.below(10 * MILLI);
            self.at(after, SimEvent::Repeat(to, message.clone().into()));
        }
        self.deliver(to, message);
    }

    /// Delivers a duplicate of a vote request to a voter that has just restarted.
    pub(super) fn repeat_after_restart(&mut self, to: u64, message: &Message) {
        if self.faults.may_inject(Fault::Kill) && self.hosts[&to].running.is_some() {
            self.log_event(format!("{to} is killed during an election"));
            self.kill(to);
            self.start(to);
            self.arrive(to, message);
        }
    }

    /// Passes a message to the process of a host, if it has one.
    pub(super) fn deliver(&mut self, to: u64, message: Message) {
        self.with_process(to, |process| {
            if let (Phase::Waiting, Body::JoinReply(reply)) = (process.phase, &message.body)
                && matches!(reply.outcome, JoinOutcome::Accepted(_))
            {
                process.phase = Phase::Entering;
            }
            process.inbox.deliver(message);
        });
    }
}
