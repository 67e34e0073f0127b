//! The sole initial member of a grown cluster loses its host during a partition, and bootstraps a
//! duplicate of it. The duplicate must stop, and must never stop a member of the original.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;

use crate::clock::SECOND;
use crate::cluster::fault::Fault;
use crate::cluster::world::World;
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn run_duplicate_episode(&mut self) -> Result<(), Violation> {
        self.stop_host(1);
        self.wipe_host(1);
        self.break_down(1, Fault::Isolated);
        self.drop_partitioned_messages();
        self.start(1);
        let is_formed = self.step_until(|world| world.claims_leadership(1))?;
        self.network.cut.clear();
        self.pass(5 * SECOND)?;
        // The settings of a restored cluster include its backup, so they never match.
        if is_formed && self.leader().is_some() && !self.bootstrap.is_restored() {
            self.ensure(self.hosts[&1].running.is_none(), "duplicates stop", || {
                "a duplicate cluster is still running beside the original".into()
            })?;
        }
        Ok(())
    }
}
