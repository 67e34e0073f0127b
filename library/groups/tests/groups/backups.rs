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

/// Restores a group on the first of its new `hosts`, like `restore --group`. Returns `false` if the
/// disk is full.
pub fn restore<M: RawStateMachine>(
    cluster: &TestCluster<M>,
    group: u64,
    bytes: &[u8],
    hosts: [u64; 3],
) -> bool {
    let input = || Cursor::new(bytes.to_vec());
    let backup = Backup::verify(input()).unwrap();
    let restoration = backup.restoration(hosts[0], hosts.map(|id| (id, cluster.address(id))));
    let restoration = restoration.cluster_id(cluster.random(u64::MAX));
    let (disk, wall) = cluster.disk_and_clock(hosts[0]);
    let env = RecoveryEnv { disk: Arc::new(disk.clone()), wall, random: cluster.random(u64::MAX) };

    let restored = Path::new(LOG_DIR).join("restored");
    let staged = restored.join("staged");
    let data = staged.join("data");
    if restore_backup_in(&env, &backup, input(), &data, &restoration, None).is_err()
        || disk.replace_file(&staged.join("replaces"), &backup.cluster().to_le_bytes()).is_err()
    {
        disk.remove_dir(&staged).unwrap();
        return false;
    }
    let target = restored.join(group.to_string());
    disk.remove_dir(&target).unwrap();
    disk.rename(&staged, &target).unwrap();
    disk.sync_dir(&restored).unwrap();
    true
}
