//! Keeps a command out of the log until the cluster's state machine version and release allow it.
//!
//! The check is made here and not by the leader, whose binary may be too old to make it. The
//! version never falls, so a command may pass as soon as this replica has committed the version
//! that it needs. This replica may lag, however, so it rejects a command only after it has
//! committed a read index (thesis §6.4). Later commands wait in the meantime, to keep their order.

use std::collections::VecDeque;
use std::mem;

use littleraft_core::{Input, Instant, Raft, Rejection};

use super::proposals::PendingProposals;
use super::submission::{Submission, Support};
use crate::error::{ProposeError, Unavailable};
use crate::raft_loop::shared_core::Core;
use crate::state_machine::encoding::write::UPGRADE_HINT;

const NEW_VALUES: &str =
    "`Some(None)`, `Some(())`, a JSON `null` in an `Option`, a `RawValue` or a struct with a `tag`";

pub(crate) struct VersionGate<R> {
    /// What the committed membership is known to support.
    support: Support,
    /// The commands that arrived before the current check began.
    in_check: Vec<Submission<R>>,
    check: Check,
    /// The later commands.
    waiting: VecDeque<Submission<R>>,
}

/// The progress of the request for a read index.
enum Check {
    Idle,
    /// The request has this number.
    Sent(u64),
    /// The commands are decided once this index is committed.
    Confirmed(u64),
    Rejected,
}

impl<R: Send + 'static> VersionGate<R> {
    pub(crate) fn new() -> Self {
        Self {
            support: Support::default(),
            in_check: Vec::new(),
            check: Check::Idle,
            waiting: VecDeque::new(),
        }
    }

    pub(crate) fn support(&self) -> Support {
        self.support
    }

    /// Passes a command on to `proposals`, or holds it for [`release`](Self::release).
    pub(crate) fn add(&mut self, command: Submission<R>, proposals: &mut PendingProposals<R>) {
        if self.support.covers(command.needs) && self.in_check.is_empty() && self.waiting.is_empty()
        {
            proposals.add(command);
        } else {
            self.waiting.push_back(command);
        }
    }

    /// Passes on or rejects the commands that can be decided, and starts a check for the others.
    pub(crate) fn release(&mut self, core: &mut Core, proposals: &mut PendingProposals<R>) {
        self.update_support(&core.raft);
        if self.is_decided(&core.raft) {
            self.finish_check(proposals);
        }
        if !matches!(self.check, Check::Idle) {
            return;
        }
        let allowed = self.waiting.iter().take_while(|command| self.support.covers(command.needs));
        for command in self.waiting.drain(..allowed.count()) {
            proposals.add(command);
        }
        if !self.waiting.is_empty() && core.raft.leader().is_some() {
            let number = core.next_number();
            core.step(Input::Read(number));
            self.check = Check::Sent(number);
            self.in_check.extend(self.waiting.drain(..));
        }
    }

    /// Passes on all commands without a check, so that `proposals` can reject them.
    pub(crate) fn release_all(&mut self, proposals: &mut PendingProposals<R>) {
        let commands = self.in_check.drain(..).chain(self.waiting.drain(..));
        commands.for_each(|command| proposals.add(command));
    }

    /// Records the answer to a request for a read index, if that request is the current check.
    pub(crate) fn confirm(&mut self, number: u64, read_index: &Result<u64, Rejection>) {
        if matches!(self.check, Check::Sent(sent) if sent == number) {
            self.check = read_index.as_ref().map_or(Check::Rejected, |at| Check::Confirmed(*at));
        }
    }

    /// Returns when [`release`](Self::release) is due.
    pub(crate) fn deadline(&self, core: &Core) -> Option<Instant> {
        self.is_decided(&core.raft).then_some(Instant::ZERO)
    }

    pub(crate) fn forget_expired(&mut self) {
        self.in_check.retain(|command| !command.ticket.is_over());
        self.waiting.retain(|command| !command.ticket.is_over());
    }

    fn update_support(&mut self, raft: &Raft) {
        // `committed_membership` clones, so check the newest one first, which never supports less.
        if !self.support.covers(Support::of(raft.membership())) {
            let committed = Support::of(&raft.committed_membership().membership);
            if committed.covers(self.support) {
                self.support = committed;
            }
        }
    }

    fn is_decided(&self, raft: &Raft) -> bool {
        match self.check {
            Check::Idle | Check::Sent(_) => false,
            Check::Confirmed(index) => index <= raft.commit_index(),
            Check::Rejected => true,
        }
    }

    fn finish_check(&mut self, proposals: &mut PendingProposals<R>) {
        let is_confirmed = !matches!(mem::replace(&mut self.check, Check::Idle), Check::Rejected);
        for command in self.in_check.drain(..) {
            let (needed, current) = (command.needs.version, self.support.version);
            if self.support.covers(command.needs) {
                proposals.add(command);
            } else if !is_confirmed {
                proposals.reject(command, Unavailable::Busy.into());
            } else if needed > current {
                proposals.reject(command, ProposeError::TooNew { needed, current });
            } else {
                let text = format!("a command with {NEW_VALUES} {UPGRADE_HINT}");
                proposals.reject(command, ProposeError::Invalid(text));
            }
        }
    }
}
