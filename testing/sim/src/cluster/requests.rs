//! Sends the clients' requests to replicas.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;

use super::calls::Call;
use super::disk_faults::Disks;
use super::world::{SimEvent, World};
use crate::clock::MILLI;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn send_request(&mut self) {
        if !self.injects_faults {
            return;
        }
        let ids: Vec<u64> = self
            .running()
            .filter(|id| self.serves_clients(*id))
            .collect();
        if !ids.is_empty() {
            let id = self.random.pick(&ids);
            if self.is_commit_overdue() {
                self.request_command(
                    self.leader()
                        .filter(|leader| ids.contains(leader))
                        .unwrap_or(id),
                );
            } else if self.random.chance(50) {
                self.read_stale(id);
            } else {
                self.send_request_to(id);
            }
        }
        if let Some(id) = self.joiners().last().filter(|id| self.serves_clients(*id))
            && self.random.chance(100)
        {
            self.reach("request submitted to a joining replica");
            self.request_command(id);
        }
        let pause_max = self
            .disks
            .as_ref()
            .map_or(40 * MILLI, Disks::request_pause_max);
        let after = self.random.between(MILLI, pause_max);
        self.at(after, SimEvent::Query);
    }

    /// Schedules a burst of requests from clients that were waiting for a leader.
    pub(super) fn rush_to(&mut self, id: u64) {
        let clients = u64::from(self.injects_faults) * self.random.below(4);
        for _ in 0..clients {
            let after = self.random.below(5 * MILLI);
            self.at(after, SimEvent::Rush(id));
        }
    }

    /// Sends a random client request to this replica, if it is running.
    pub(super) fn send_request_to(&mut self, id: u64) {
        if let Some(call) = self.call(id) {
            let input = self
                .clients
                .send_request(&mut self.random, call, &mut *self.workload);
            self.give(id, input);
        }
    }

    pub(super) fn request_command(&mut self, id: u64) {
        if let Some(call) = self.call(id) {
            self.give_command(call);
        }
    }

    pub(super) fn give_command(&mut self, call: Call) {
        let input = self
            .clients
            .request_command(&mut self.random, call, &mut *self.workload);
        self.give(call.incarnation.id, input);
    }
}
