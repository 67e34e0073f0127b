//! Delays, drops and duplicates the messages between replicas. A message goes to the address that
//! its sender has chosen.

use littleraft_core::join::JoinOutcome;
use littleraft_core::message::{Body, VoteKind};
use littleraft_core::{Codec, Message};

use super::World;
use crate::clock::{MICRO, MILLI};
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::host::process::Phase;
use crate::host::recorder::Outbox;
use crate::state_machine::Simulated;

/// The recipient of a message whose sender has only an address, such as a join request.
const UNKNOWN_REPLICA: u64 = 0;

impl<M: Simulated> World<'_, M> {
    pub(super) fn send_from(&mut self, id: u64, outbox: Outbox) {
        for (message, address) in outbox.messages.into_iter().zip(outbox.addresses) {
            if let Some(to) = self.recipient(&address, &message) {
                self.send(id, to, address, message);
            }
        }
    }

    /// Returns the host that receives a message. Unless replicas can move, every address of a
    /// replica is an alias for its host, so that tests can put incorrect addresses in the
    /// membership.
    fn recipient(&self, address: &str, message: &Message) -> Option<u64> {
        let named = message.to.replica.0;
        if named != UNKNOWN_REPLICA && !self.can_move() {
            return Some(named);
        }
        self.addresses.host_at(address)
    }

    fn send(&mut self, from: u64, to: u64, address: String, message: Message) {
        let environment = if self.faults.allows(Fault::Loss) {
            self.environment
        } else {
            self.environment.without_loss()
        };
        let is_cut = self.network.cut.contains(&(from, to));
        // The sender cannot detect which direction of a link has failed, so a failure in either
        // direction may cause the peer to be reported as unreachable.
        let is_suspected = is_cut || self.network.cut.contains(&(to, from));
        if is_suspected && self.random.chance_permille(300) {
            let after = self.random.below(50 * MILLI);
            self.enqueue(after, SimEvent::Unreachable { id: from, address });
        }
        if is_cut || self.random.chance_permille(environment.loss) {
            return;
        }
        if let Some(links) = &mut self.slow_links {
            if let Some(after) = links.transmit(self.now, (from, to), &message, &mut self.random) {
                self.enqueue(after, SimEvent::Arrive(to, Box::new(message)));
            }
            return;
        }
        let is_duplicated = self.random.chance_permille(environment.duplicates);
        let deliveries = if is_duplicated { 2 } else { 1 };
        for _ in 0..deliveries {
            let has_delayed_inbound =
                self.hosts.get(&to).is_some_and(|host| host.has_delayed_inbound);
            let late = self.random.chance_permille(environment.late) || has_delayed_inbound;
            let max_delay = if late { environment.late_max } else { environment.delay_max };
            let mut after = environment.delay(&mut self.random, 20 * MICRO, max_delay);
            let degradation = |id| self.hosts.get(&id)?.degradation;
            if let Some(degradation) = degradation(from).or(degradation(to)) {
                after += degradation.message_delay(&mut self.random);
            }
            if !self.faults.are_active {
                after = self.network.keep_order((from, to), self.now + after) - self.now;
            }
            self.enqueue(after, SimEvent::Arrive(to, Box::new(message.clone())));
        }
    }

    pub(crate) fn arrive(&mut self, to: u64, message: &Message) {
        let message = self.round_trip(message);
        if !self.hosts.contains_key(&to) {
            return;
        }
        self.record_arrival(to, &message);
        let is_vote =
            matches!(&message.body, Body::RequestVote(vote) if vote.kind != VoteKind::PreVote);
        if is_vote && self.faults.allows(Fault::Loss) && self.random.chance_permille(10) {
            let after = self.random.below(10 * MILLI);
            self.enqueue(after, SimEvent::Repeat(to, message.clone().into()));
        }
        self.deliver(to, message);
    }

    /// Reports a message that a running member receives to the checks.
    fn record_arrival(&mut self, to: u64, message: &Message) {
        let Some(running) = &self.hosts[&to].running else {
            return;
        };
        if let Body::Pong(ping, _) = &message.body {
            let sender = running.membership().member(message.from.replica);
            if sender.is_some_and(|member| member.address != ping.target) {
                self.reach("replica discovered at an unrecorded address");
            }
            return;
        }
        // Pings and the join protocol are handled outside the Raft core, and the core ignores a
        // message for another replica.
        let bypasses_core =
            matches!(message.body, Body::Ping(_) | Body::Join(_) | Body::JoinReply(_));
        if bypasses_core || message.to.replica.0 != to {
            return;
        }
        self.host(to).received_at = self.now;
        if message.cluster == self.cluster {
            self.checks.record_message(self.now, message);
        }
    }

    /// Encodes and decodes a message, as the real transport does.
    fn round_trip(&mut self, message: &Message) -> Message {
        let bytes = message.to_bytes();
        self.journal.log_message(self.now, message, &bytes);
        Message::from_bytes(bytes).expect("encoded message should decode")
    }

    /// Kills and restarts a voter, and then delivers a duplicate of a vote request to it.
    pub(crate) fn repeat_after_restart(&mut self, to: u64, message: &Message) {
        if self.faults.may_inject(Fault::Kill) && self.hosts[&to].running.is_some() {
            self.log_event(format!("{to} is killed during an election"));
            self.kill(to);
            self.start(to);
            self.arrive(to, message);
        }
    }

    /// Passes a message to the process of a host, if it has one.
    pub(crate) fn deliver(&mut self, to: u64, message: Message) {
        self.with_process(to, |process| {
            if let (Phase::Waiting, Body::JoinReply(reply)) = (process.phase, &message.body)
                && matches!(reply.outcome, JoinOutcome::Accepted(_))
            {
                process.phase = Phase::Entering;
            }
            process.inbox.deliver(message.into());
        });
    }

    /// Drops in-flight messages on partitioned links.
    pub(crate) fn drop_partitioned_messages(&mut self) {
        let is_lost = |event: &SimEvent| match event {
            SimEvent::Arrive(to, message) => {
                self.network.cut.contains(&(message.from.replica.0, *to))
            }
            _ => false,
        };
        self.queue.cancel(is_lost);
    }
}
