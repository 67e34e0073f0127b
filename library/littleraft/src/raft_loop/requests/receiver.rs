//! Receives the requests on the Raft thread, and times them out. While the replica is joining, they
//! wait here.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use littleraft_core::{Instant, Raft};

use super::channels::{Expiry, Receivers, Request, channels};
use super::deadlines::Deadlines;
use super::pacer::TimeLimits;
use super::sender::RequestSender;
use super::submission::Submission;
use crate::config::Config;
use crate::error::Unavailable;
use crate::runtime::channel::{Batch, Receiver, Sender};
use crate::runtime::host::Host;
use crate::runtime::limit::Budget;
use crate::runtime::pending::Ticket;
use crate::state_machine::raw::RawStateMachine;
use crate::status::shared::SharedStatus;
use crate::workers::apply::watches::{Watch, add_watch};
use crate::workers::apply::{ApplyWork, StateRead};

/// The number of election timeouts that a failover with one split vote can take.
const FAILOVER_TIMEOUTS: u32 = 5;

/// The replica's end of the queues, and the deadlines of all requests.
pub(crate) struct Requests<M: RawStateMachine> {
    pub(crate) sender: Arc<RequestSender<M>>,
    channels: Option<Receivers<M>>,
    /// The requests that have been [received](Self::receive), in order.
    pub(crate) commands: Batch<Submission<M::Response>>,
    pub(crate) others: Vec<(Option<Expiry>, Request<M>)>,
    /// The watches and stale reads of a joining replica, which the applier takes when it starts.
    pub(crate) watches: Vec<Watch<M>>,
    pub(crate) early_reads: Vec<StateRead<M>>,
    deadlines: Deadlines,
    default_timeout: Duration,
    /// The time that is added to the default timeout of new requests while the network is slow.
    extension: Duration,
}

impl<M: RawStateMachine> Requests<M> {
    pub(crate) fn new(config: &Config, budget: Option<Arc<Budget>>) -> Self {
        let (senders, receivers) = channels();
        Self {
            sender: Arc::new(RequestSender::new(config, budget, senders)),
            channels: Some(receivers),
            commands: Batch::new(),
            others: Vec::new(),
            watches: Vec::new(),
            early_reads: Vec::new(),
            deadlines: Deadlines::default(),
            default_timeout: config.timeout,
            extension: Duration::ZERO,
        }
    }

    /// Returns whether a request has arrived, and otherwise wakes the task when one does. Commands
    /// don't count while the replica `is_collecting` a batch.
    pub(crate) fn has_new(&mut self, context: &mut Context<'_>, is_collecting: bool) -> bool {
        self.channels.as_mut().is_some_and(|channels| {
            channels.others.has_item(context)
                || (!is_collecting && channels.commands.has_item(context))
                || channels.apply.as_mut().is_some_and(|apply| apply.has_item(context))
        })
    }

    /// Takes the new requests from the channels, and starts their timeouts.
    pub(crate) fn receive(&mut self, host: &dyn Host) {
        let Some(channels) = &mut self.channels else {
            return;
        };
        // In this order, no request overtakes a command that was proposed before it.
        let others = channels.others.take_all();
        let mut commands = channels.commands.take_all();
        if others.is_empty() && commands.is_empty() {
            return;
        }
        self.deadlines.forget_oldest();
        let now = host.monotonic();
        let default_timeout = self.default_timeout.saturating_add(self.extension);
        for command in &mut commands {
            command.limits = TimeLimits::new(now, command.timeout.unwrap_or(default_timeout));
            self.deadlines.add(command.limits.deadline, command.ticket.clone());
        }
        for (ticket, timeout) in others.iter().filter_map(|(expiry, _)| expiry.clone()) {
            self.deadlines.add(now + timeout.unwrap_or(default_timeout), ticket);
        }
        if self.commands.is_empty() {
            self.commands = commands;
        } else {
            self.commands.extend(commands);
        }
        self.others.extend(others);
    }

    /// Gives the default timeout to a request that had none.
    pub(crate) fn start_timeout(&mut self, now: Instant, ticket: Ticket) {
        self.deadlines.add(now + self.default_timeout, ticket);
    }

    /// Extends the default timeout by the additional time that a failover would take. It at most
    /// doubles, so that the client of a partitioned replica can try another one.
    pub(crate) fn adapt_timeout(&mut self, raft: &Raft) {
        let increase = raft.election_timeout() - raft.config().timing.election;
        self.extension = self.default_timeout.min(FAILOVER_TIMEOUTS * increase);
    }

    /// Returns the earliest deadline.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }

    /// Returns the open requests whose deadline has passed, for [`expire`](Self::expire).
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<Ticket> {
        let is_due = self.deadline().is_some_and(|deadline| deadline <= now);
        if is_due { self.deadlines.take_due(now) } else { Vec::new() }
    }

    /// Fails requests with their timeout errors.
    pub(crate) fn expire(&mut self, expired: Vec<Ticket>, status: &SharedStatus) {
        let no_leader = status.unavailable();
        for ticket in expired {
            ticket.time_out(&no_leader);
        }
        self.commands.retain(|command| !command.ticket.is_over());
        self.early_reads.retain(StateRead::is_open);
        self.others
            .retain(|(expiry, _)| expiry.as_ref().is_some_and(|(ticket, _)| !ticket.is_over()));
    }

    /// Does the applier's work while there is none: keeps the reads for it, and rejects the rest.
    pub(crate) fn serve_locally(
        &mut self,
        machine: Option<&M>,
        now: Instant,
        status: &SharedStatus,
    ) {
        let queue = self.channels.as_mut().and_then(|channels| channels.apply.as_mut());
        for work in queue.map(Receiver::take_all).unwrap_or_default() {
            match (work, machine) {
                (ApplyWork::Read(read), Some(_)) if read.is_stale => {
                    read.ticket.iter().for_each(|ticket| self.start_timeout(now, ticket.clone()));
                    self.early_reads.push(read);
                }
                (ApplyWork::Read(read), Some(machine)) => {
                    add_watch(&mut self.watches, (read.run)(machine, 0))
                }
                (
                    ApplyWork::Read(StateRead { ticket: Some(ticket), .. })
                    | ApplyWork::Call(Some(ticket), _),
                    _,
                ) => ticket.reject(status.unavailable()),
                _ => {}
            }
        }
    }

    /// Returns both ends of the channel for a new applier.
    pub(crate) fn take_apply_channel(&mut self) -> (Sender<ApplyWork<M>>, Receiver<ApplyWork<M>>) {
        let receiver = self.channels.as_mut().and_then(|channels| channels.apply.take());
        (self.sender.applier(), receiver.expect("channels should have been reopened"))
    }

    /// Fails the queued requests and all new ones, until the channels are [reopened](Self::reopen).
    /// From now on, a dropped request fails as `Stopped` if the replica has stopped permanently.
    pub(crate) fn close(&mut self, status: &SharedStatus) {
        if status.unavailable() == Unavailable::Stopped {
            self.sender.close_limits();
        }
        self.sender.applier().close();
        self.channels = None;
        self.commands.clear();
        self.others.clear();
        self.watches.clear();
        self.early_reads.clear();
        self.extension = Duration::ZERO;
        // A ticket owns an unclaimed result, which may keep the state's files open during a repair.
        self.deadlines = Deadlines::default();
    }

    pub(crate) fn reopen(&mut self) {
        if self.channels.is_none() {
            let (senders, receivers) = channels();
            self.channels = Some(receivers);
            self.sender.replace_channels(senders);
        }
    }
}
