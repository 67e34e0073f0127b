//! The first two members of a grown cluster lose their disks during a partition, and form a
//! duplicate of it. The duplicate must stop, and must never stop a member of the original.

use std::fmt::Debug;
use std::mem;

use littleraft::raw::RawStateMachine;
use littleraft_core::{Raft, ReplicaId};

use crate::clock::SECOND;
use crate::cluster::world::World;
use crate::report::Violation;

const WIPED: [u64; 2] = [1, 2];

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn run_duplicate_episode(&mut self) -> Result<(), Violation> {
        for id in WIPED {
            self.stop_host(id);
            self.wipe_host(id);
            let others = self.hosts.keys().filter(|other| !WIPED.contains(other));
            self.cut
                .extend(others.flat_map(|other| [(id, *other), (*other, id)]));
        }
        self.drop_partitioned_messages();
        let is_clock_behind = self.random.chance(400);
        if is_clock_behind {
            self.host(1).wall_offset = 0;
        }
        let is_formed = self.form_duplicate()?;
        self.cut.clear();
        self.pass(10 * SECOND)?;

        let has_stopped = WIPED.iter().all(|id| self.hosts[id].running.is_none());
        if is_formed && is_clock_behind {
            self.reach("duplicate with an earlier clock ignored");
        } else if is_formed && self.leader().is_some() {
            self.ensure(has_stopped, "duplicates stop", || {
                "a duplicate cluster is still running beside the original".into()
            })?;
            self.reach("duplicate with several members stopped");
        }
        Ok(())
    }

    /// Returns whether the wiped members have become the voters of a new cluster.
    fn form_duplicate(&mut self) -> Result<bool, Violation> {
        self.start(1);
        self.step_until(|world| world.raft_of(1).and_then(Raft::instance).is_some())?;
        let Some(cluster) = self.raft_of(1).map(|raft| raft.config().cluster) else {
            return Ok(false);
        };
        // The duplicate also lists a member of the original, so that it sends messages there.
        self.propose_change(1, vec![self.joining(2), self.joining(3)], None);
        let original = mem::replace(&mut self.host(2).setup.bootstrap.cluster, cluster);
        self.start(2);
        self.host(2).setup.bootstrap.cluster = original;
        self.step_until(|world| {
            let members = world.raft_of(2).and_then(Raft::settled_membership);
            members.is_some_and(|members| members.is_voter(ReplicaId(2)))
        })
    }

    fn raft_of(&self, id: u64) -> Option<&Raft> {
        Some(self.hosts[&id].running.as_ref()?.raft())
    }
}
