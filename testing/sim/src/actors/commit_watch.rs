//! Checks that repairs do not interrupt the commits in the disk-fault mode.

use crate::state_machine::Simulated;
use crate::world::World;

/// The maximum time without a commit while no fault occurs, in election timeouts.
const PAUSE_MAX: u64 = 10;

/// Returns whether the next request must be a command, so that a light load cannot be mistaken
/// for a pause.
pub(super) fn is_commit_overdue(world: &World<'_, impl Simulated>) -> bool {
    let latest = world.disks.as_ref().and_then(|disks| disks.watch.latest);
    latest.is_some_and(|(_, at)| world.now > at + 2 * world.election_nanos())
}

/// Checks that a cluster that has committed a command since the latest fault keeps committing,
/// whichever repairs start or finish in the meantime.
pub(crate) fn check_commit_pause(world: &mut World<'_, impl Simulated>) {
    let now = world.now;
    let limit = PAUSE_MAX * world.election_nanos();
    let detection = 2 * world.election_nanos();
    let Some(disks) = world.disks.as_mut().filter(|_| world.faults.are_active) else {
        return;
    };
    let watch = &mut disks.watch;
    let committed = world.checks.committed();
    match watch.latest {
        // Until the leader has detected a fault, it may still promote a failed learner.
        _ if now < watch.fault_at + detection => watch.appended = watch.appended.max(committed),
        Some((index, at)) if index == committed && now > at + limit => {
            let text = format!(
                "nothing was committed after {index} for {PAUSE_MAX} election timeouts, \
                 although no fault occurred"
            );
            world.violate("commits during repairs", text);
        }
        Some((index, _)) if index == committed => {}
        _ if disks.is_built && world.ledger.lock().last() > watch.appended => {
            watch.latest = Some((committed, now));
            if world.hosts.values().any(|host| host.repair.is_some()) {
                world.reach("commits continued during a repair");
            }
        }
        _ => {}
    }
}
