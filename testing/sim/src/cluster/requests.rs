//! Sends the clients' requests to replicas.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;

use super::calls::Call;
use super::clients::{Operation, QUERY};
use super::disk_faults::Disks;
use super::process::each;
use super::world::{SimEvent, World};
use crate::clock::MILLI;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn send_request(&mut self) {
        if !self.faults.are_active {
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
        if let Some(id) = self.joiners().last().filter(|id| self.call(*id).is_some())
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
        let clients = u64::from(self.faults.are_active) * self.random.below(4);
        for _ in 0..clients {
            let after = self.random.below(5 * MILLI);
            self.at(after, SimEvent::Rush(id));
        }
    }

    /// Sends a random client request to this replica, if it is running.
    pub(super) fn send_request_to(&mut self, id: u64) {
        if let Some(call) = self.call(id) {
            self.with_replica(id, |world, replica| {
                world.clients.send_request(
                    replica,
                    &mut world.random,
                    call,
                    world.application.workload,
                )
            });
        } else if self.serves_clients(id) && self.random.chance(100) {
            // A witness serves only leader queries.
            let query = self.with_process(
                id,
                |process| each!(&process.replica, replica => replica.query_leader(QUERY)),
            );
            let query = query.map(|query| Operation::Query(self.clients.committed, query));
            self.clients.open.extend(query);
        }
    }

    pub(super) fn request_read(&mut self, id: u64) {
        self.with_replica(id, |world, replica| world.clients.read_newest(replica));
    }

    pub(super) fn request_command(&mut self, id: u64) {
        if let Some(call) = self.call(id) {
            self.give_command(call);
        }
    }

    pub(super) fn give_command(&mut self, call: Call) {
        self.with_replica(call.incarnation.id, |world, replica| {
            world.clients.request_command(
                replica,
                &mut world.random,
                call,
                world.application.workload,
            )
        });
    }
}
