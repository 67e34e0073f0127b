//! Backups and restores on simulated disks, with the files that the command-line tool writes.

use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;

use littleraft::Replica;
use littleraft::disk::Disk;
use littleraft::raw::{RawStateMachine, Snapshot};
use littleraft_admin::offline::internal::{RecoveryEnv, restore_backup_in};
use littleraft_admin::offline::{Backup, take_backup};
use littleraft_testing::TestCluster;
use littleraft_testing::internal::disk::LOG_DIR;

pub async fn back_up<M: RawStateMachine>(replica: &Replica<M>) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    take_backup(replica).await.ok()?.write_to(&mut bytes).unwrap();
    Some(bytes)
}

/// Restores a group on the first of its new `hosts`, like `restore --group`. Returns the new
/// cluster, unless the disk is full.
pub fn restore<M: RawStateMachine>(
    cluster: &TestCluster<M>,
    group: u64,
    bytes: &[u8],
    hosts: &[u64],
) -> Option<u64> {
    stage(cluster, hosts[0], group, bytes, hosts, true)
}

/// Restores a group on each of its `hosts`, which must be new.
pub fn restore_on_all<M: RawStateMachine>(
    cluster: &TestCluster<M>,
    group: u64,
    bytes: &[u8],
    hosts: &[u64],
) {
    for id in hosts {
        stage(cluster, *id, group, bytes, hosts, false).unwrap();
    }
}

fn stage<M: RawStateMachine>(
    cluster: &TestCluster<M>,
    id: u64,
    group: u64,
    bytes: &[u8],
    hosts: &[u64],
    replaces: bool,
) -> Option<u64> {
    let input = || Cursor::new(bytes.to_vec());
    let backup = Backup::verify(input()).unwrap();
    let mut restoration =
        backup.restoration(id, hosts.iter().map(|id| (*id, cluster.address(*id))));
    if replaces {
        restoration = restoration.cluster_id(cluster.random(u64::MAX));
    }
    let (disk, wall) = cluster.disk_and_clock(id);
    let env = RecoveryEnv { disk: Arc::new(disk.clone()), wall, random: cluster.random(u64::MAX) };

    let restored = Path::new(LOG_DIR).join("restored");
    let staged = restored.join("staged");
    let new = restore_backup_in(&env, &backup, input(), &staged.join("data"), &restoration, None);
    let mark = || disk.replace_file(&staged.join("replaces"), &backup.cluster().to_le_bytes());
    if new.is_err() || (replaces && mark().is_err()) {
        disk.remove_dir(&staged).unwrap();
        return None;
    }
    let target = restored.join(group.to_string());
    disk.remove_dir(&target).unwrap();
    disk.rename(&staged, &target).unwrap();
    disk.sync_dir(&restored).unwrap();
    new.ok()
}
