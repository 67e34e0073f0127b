//! A state that diverges. Until the digests reveal that, the state can spread like any other. From
//! then on, it must not be served until it agrees again, or an operator ends its pause.

use littleraft_wal::Disk;

use super::volume::stop_host;
use crate::state_machine::Simulated;
use crate::state_machine::probe::{divergence_marker, pause_marker};
use crate::world::World;

/// Changes the digest of a running replica. Returns `false` if it has no state.
pub(super) fn diverge(world: &mut World<'_, impl Simulated>, id: u64) -> bool {
    world.ledger.lock().has_divergence = true;
    let host = &world.hosts[&id];
    let has_state = host.running.is_some() && !host.setup.is_witness;
    has_state && host.disk.replace_file(&divergence_marker(), &[]).is_ok()
}

/// Reverts each divergence that has not stopped its replica, and ends each pause. Without a
/// majority, the leader's digest wins, so an intact replica may be paused too.
pub(super) fn end_undetected_divergence(world: &mut World<'_, impl Simulated>) {
    for id in world.host_ids() {
        if world.is_paused(id) {
            if !world.ledger.lock().has_divergence {
                world.violate("no false alarms", format!("{id} is paused without a divergence"));
            }
            world.reach("diverged member paused");
            stop_host(world, id);
            world.hosts[&id].disk.delete(&pause_marker());
        }
        if world.has_diverged(id) && !world.volume(id).is_known_diverged {
            stop_host(world, id);
            world.hosts[&id].disk.delete(&divergence_marker());
        }
    }
}
