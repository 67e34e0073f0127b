//! The Raft thread's work while its replica has not entered a cluster, and has no workers.

use std::collections::VecDeque;
use std::time::Duration;

use littleraft_engine::error::JoinError;
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{ApplyWork, EngineInput};

use super::Runtime;
use super::stop::lock;
use crate::clock;
use crate::lifecycle::Node;

impl<M: RawStateMachine> Runtime<M> {
    /// Waits for the inputs of the node's next step, if it is joining. Also serves stale reads.
    pub(crate) fn wait_while_joining(&self, node: &Node<M>) -> VecDeque<EngineInput<M>> {
        if node.corruption().is_some() {
            // The previous engine has closed the inbox.
            self.inbox.open();
        }
        let Some(deadline) = node.deadline() else {
            return VecDeque::new();
        };
        for work in self.apply.drain() {
            self.guard(|| match (work, node.machine()) {
                (ApplyWork::Read(task), Some(machine)) => task.run(machine, 0),
                (work, _) => work.discard(self.status.unavailable()),
            });
        }
        let timeout = Duration::from_nanos(deadline.saturating_sub(clock::monotonic()));
        self.inbox.take(timeout).unwrap_or_default()
    }

    /// Logs why the replica has not entered a cluster.
    pub(crate) fn warn_while_joining(&self, reason: &JoinError) {
        let error = lock(&self.transport_error).take();
        let error = error.filter(|_| matches!(reason, JoinError::NoReply(_)));
        let error = error
            .map(|error| format!(" (last error: {error})"))
            .unwrap_or_default();
        self.warn(format!("cannot enter a cluster yet: {reason}{error}"));
    }

    /// Lets the transport's reports about the expected members reach the status.
    pub(crate) fn route_to_expected_members(&self) {
        let status = self.status.get();
        let others = status
            .members
            .iter()
            .filter(|member| member.id != status.id);
        let routes = others.map(|member| (member.member_id(), member.address.as_str().into()));
        *lock(&self.routes) = routes.collect();
    }
}
