//! A state that diverges. Until the digests reveal that, the state can spread like any other. From
//! then on, it must never run again, and an operator has to wipe it.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;
use littleraft_wal::Disk;

use crate::cluster::probe::DIVERGENCE_FILE;
use crate::cluster::world::World;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Changes the digest of a running replica. Returns `false` if it has no state.
    pub(super) fn diverge(&mut self, id: u64) -> bool {
        let host = &self.hosts[&id];
        let has_state = host.running.is_some() && !host.setup.is_witness;
        has_state
            && host
                .disk
                .replace_file(DIVERGENCE_FILE.as_ref(), &[])
                .is_ok()
    }

    pub(super) fn has_diverged(&self, id: u64) -> bool {
        self.hosts[&id].disk.open(DIVERGENCE_FILE.as_ref()).is_ok()
    }

    /// Records that a replica has stopped because of its digest. If its state has not
    /// diverged, the stop is reported as unexpected.
    pub(in crate::cluster) fn note_divergence(&mut self, id: u64) {
        if self.has_diverged(id) {
            self.reach("divergence detected");
            let volume = self.volume(id);
            (volume.is_corrupt, volume.has_intact_state) = (true, false);
            volume.is_known_diverged = true;
        }
    }

    /// Checks a replica that has started.
    pub(super) fn check_not_diverged(&mut self, id: u64) {
        let was_known = std::mem::take(&mut self.volume(id).is_known_diverged);
        if was_known && self.has_diverged(id) {
            let text = format!("{id} runs on a state that is known to have diverged");
            self.violate("diverged state does not spread", text);
        }
    }

    /// Reverts each divergence that is still undetected, which it remains forever if no majority
    /// has the same digest.
    pub(super) fn end_undetected_divergence(&mut self) {
        for id in Vec::from_iter(self.hosts.keys().copied()) {
            if self.has_diverged(id) && !self.volume(id).is_known_diverged {
                self.stop_host(id);
                self.hosts[&id].disk.lose(DIVERGENCE_FILE.as_ref());
            }
        }
    }
}
