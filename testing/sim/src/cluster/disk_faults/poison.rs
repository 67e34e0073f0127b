//! A poison entry, which an operator skips while the power keeps failing. The disk faults that
//! follow can make a member reach the entry again.

use std::fmt::Debug;

use little_raft::error::EntryId;
use little_raft::raw::RawStateMachine;
use little_raft_engine::{EngineInput, Responder, Submission};
use little_raft_node::SkipMarker;

use crate::clock::{MILLI, SECOND};
use crate::cluster::disk::Failure;
use crate::cluster::probe::{POISON_TAG, tagged};
use crate::cluster::replica::skip_markers;
use crate::cluster::world::World;
use crate::report::Violation;

/// The time within which the cluster must continue after the entry.
const SKIP_NANOS: u64 = 120 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Proposes a poison entry to a healthy cluster, and runs until a later command is applied.
    pub(super) fn run_poison_episode(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.leader().filter(|id| !self.hosts[id].setup.is_witness) else {
            return Ok(());
        };
        self.log_event(format!("{leader} receives a poison entry"));
        self.note_fault();
        let proposal = Submission::command(tagged(POISON_TAG, &[]), Responder::new().0);
        self.give(leader, EngineInput::Propose(proposal));
        self.pass(SECOND)?;
        // The proposal may have been rejected.
        let Some(index) = self.disks().poison.map(|entry| entry.position.index) else {
            return Ok(());
        };
        let (ids, started_at) = (Vec::from_iter(self.hosts.keys().copied()), self.now);
        while self.ledger.open().last() < index {
            self.ensure(self.now < started_at + SKIP_NANOS, "liveness", || {
                format!("the poison entry at {index} was not skipped")
            })?;
            let id = self.random.pick(&ids);
            if self.now < started_at + 5 * SECOND && self.random.chance(300) {
                self.cut_power(id);
                self.note_fault();
                self.check_agreement_is_kept(id);
            } else {
                self.agree_to_skip(id);
            }
            let pause = self.random.between(MILLI, SECOND / 2);
            self.pass(pause)?;
        }
        self.reach("poison entry skipped");
        let full = self
            .hosts
            .values()
            .filter(|host| !host.setup.is_witness)
            .count();
        let agreed = ids.iter().filter(|id| self.volume(**id).has_agreed).count();
        self.ensure(2 * agreed > full, "skip needs a majority", || {
            format!("the entry at {index} was skipped, but only {agreed} of {full} agreed")
        })
    }

    fn check_agreement_is_kept(&mut self, id: u64) {
        let markers = skip_markers(&self.hosts[&id].disk).all();
        let has_failed = markers
            .is_ok_and(|markers| markers.values().any(|marker| *marker == SkipMarker::Failed));
        if has_failed && self.volume(id).has_agreed {
            self.violate(
                "skip needs a majority",
                format!("{id} has lost its agreement to skip the entry"),
            );
        }
    }

    /// Marks the entry for skipping, as an operator would. The tool may be killed at any point.
    fn agree_to_skip(&mut self, id: u64) {
        let entry = self.disks().poison.expect("a replica should have failed");
        let disk = self.hosts[&id].disk.clone();
        // The failure of another process must not hide one that affects the replica.
        if disk.has_failed_operation() {
            return;
        }
        if self.random.chance(300) {
            disk.fail_after(self.random.below(2), Failure::Power);
        }
        let agreed = skip_markers(&disk).agree(entry);
        self.log_event(format!("the operator marks the entry at {id}: {agreed:?}"));
        disk.survive_kill();
    }

    /// Restarts a replica whose state machine has panicked, as a service manager would.
    pub(in crate::cluster) fn stop_at_poison(&mut self, id: u64, entry: EntryId) {
        self.log_event(format!("{id} stops at the poison entry {entry}"));
        self.disks().poison = Some(entry);
        if self.volume(id).has_agreed {
            let text = format!("{id} tried to apply {entry} after it had agreed to skip it");
            self.violate("skip needs a majority", text);
        }
        self.note_fault();
        self.down(id);
    }

    /// Records that a replica has proposed to skip the entry.
    pub(in crate::cluster) fn note_agreement(&mut self, id: u64) {
        self.volume(id).has_agreed = true;
    }
}
