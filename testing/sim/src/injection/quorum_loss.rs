//! Quorum-loss recovery. The operator recovers the cluster from the surviving replica with
//! `recover_cluster`. The surviving replica has all committed entries, so the recovery must not
//! lose any data. Some of the lost replicas restart later, and they must not be able to rejoin the
//! cluster.

use std::sync::Arc;

use crate::host::group::complete_log;
use crate::host::system_time;
use littleraft_admin::offline::Recovery;
use littleraft_admin::offline::internal::{RecoveryEnv, recover_cluster_in};
use littleraft_testing::internal::disk::{Failure, LOG_DIR};

use crate::state_machine::Simulated;
use crate::world::World;

pub(super) fn lose_majority(world: &mut World<'_, impl Simulated>) {
    let Some(survivor) = survivor(world) else {
        return;
    };
    world.reach("quorum lost");
    let members = world.members();
    let others = members.iter().copied().filter(|id| *id != survivor);
    let running = world.hosts[&survivor].running.as_ref();
    let voters = running.map_or(0, |replica| replica.membership().voters().count() as u64);
    let max_returning = world.random.below(voters / 2 + 1) as usize;
    for (number, id) in others.enumerate() {
        world.crash(id);
        world.hosts[&id].disk.restart_process();
        if number < max_returning {
            world.restart_later(id);
        } else {
            world.host(id).is_decommissioned = true;
        }
    }
    recover_from(world, survivor);
}

/// Recovers the cluster from this replica, and restarts it.
pub(crate) fn recover_from(world: &mut World<'_, impl Simulated>, survivor: u64) {
    world.crash(survivor);
    world.hosts[&survivor].disk.cut_power(&mut world.random);
    world.log_event(format!("{survivor} is the only survivor"));
    world.checks.record_quorum_recovery(survivor);
    recover(world, survivor);
    world.restart_later(survivor);
}

/// Returns the leader of a settled cluster, if it is a full replica and its whole log is
/// durable and intact.
pub(crate) fn survivor(world: &World<'_, impl Simulated>) -> Option<u64> {
    let leader = world.leader().filter(|id| !world.hosts[id].setup.is_witness)?;
    let progress = world.hosts[&leader].running.as_ref()?.progress();
    // Check that no member has a higher term than the leader. A member may have advanced to a
    // higher term and then crashed before the leader received any message from that term.
    let is_newest = world.members_running().all(|replica| replica.progress().term <= progress.term);
    let has_all = is_newest && progress.durable == progress.last && !world.is_corrupted(leader);
    (has_all && world.can_tolerate_loss(leader)).then_some(leader)
}

/// Recovers the cluster, and retries if a power failure interrupts the recovery.
fn recover(world: &mut World<'_, impl Simulated>, id: u64) {
    world.hosts[&id].disk.set_free_space(None);
    world.hosts[&id].disk.fail_reads(None);
    complete_log(&world.hosts[&id].disk);
    let fails = world.random.chance_permille(500);
    if fails {
        let after = world.random.below(20);
        world.hosts[&id].disk.fail_after(after, Failure::Power);
    }
    let mut recovered = try_to_recover(world, id);
    if recovered.is_err() && world.hosts[&id].disk.has_failed_operation() {
        world.reach("quorum-loss recovery interrupted");
        world.hosts[&id].disk.cut_power(&mut world.random);
        recovered = try_to_recover(world, id);
    }
    world.hosts[&id].disk.restart_process();
    match recovered {
        Ok(cluster) => {
            world.cluster = cluster;
            world.bootstrap.committed.insert(cluster);
            // Recovery has rewritten the membership on disk.
            world.hosts[&id].durable.forget();
        }
        Err(error) => world.violate("recovery", format!("replica {id}: {error}")),
    }
}

fn try_to_recover(world: &mut World<'_, impl Simulated>, id: u64) -> Result<u64, String> {
    let env = RecoveryEnv {
        disk: Arc::new(world.hosts[&id].disk.clone()),
        wall: system_time(world.now),
        random: world.random.next(),
    };
    // The state machine may be durable, and the restart checks it.
    let recovery = Recovery::accept_data_loss().unchecked_machine();
    let recovered = recover_cluster_in(env, LOG_DIR.as_ref(), &recovery);
    recovered.map(|recovered| recovered.cluster).map_err(|error| error.to_string())
}
