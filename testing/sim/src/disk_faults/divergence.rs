//! A state that diverges. Until the digests reveal that, the state can spread like any other. From
//! then on, it must never run again, and an operator has to wipe it.

use littleraft_wal::Disk;

use super::volume::stop_host;
use crate::state_machine::Simulated;
use crate::state_machine::probe::DIVERGENCE_FILE;
use crate::world::World;

/// Changes the digest of a running replica. Returns `false` if it has no state.
pub(super) fn diverge(world: &mut World<'_, impl Simulated>, id: u64) -> bool {
    let host = &world.hosts[&id];
    let has_state = host.running.is_some() && !host.setup.is_witness;
    has_state && host.disk.replace_file(DIVERGENCE_FILE.as_ref(), &[]).is_ok()
}

/// Reverts each undetected divergence. A divergence is never detected if no majority has the same
/// digest.
pub(super) fn end_undetected_divergence(world: &mut World<'_, impl Simulated>) {
    for id in world.host_ids() {
        if world.has_diverged(id) && !world.volume(id).is_known_diverged {
            stop_host(world, id);
            world.hosts[&id].disk.delete(DIVERGENCE_FILE.as_ref());
        }
    }
}
