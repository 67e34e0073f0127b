//! The journal of a host, on virtual time.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft::config::Config;
use littleraft::disk::Disk;
use littleraft::membership::MemberChange;
use littleraft_testing::{App, Test};
use littleraft_wal::{MarkedLog, OfflineWal};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::common::{Cluster, Journal, SECOND, statuses, until, write_all};

const GROUPS: u64 = 3;
const WRITES: usize = 12;
const ROOT: &str = "/replica";

/// The disk of each host.
#[derive(Clone, Default)]
struct Disks(Arc<Mutex<BTreeMap<u64, Arc<dyn Disk>>>>);

impl Disks {
    fn test(&self) -> Test<Journal> {
        self.test_with(Config::default())
    }

    fn test_with(&self, config: Config) -> Test<Journal> {
        let disks = self.clone();
        let app = App::groups(GROUPS, move |_, builder, disk| {
            disks.0.lock().insert(builder.id().0, disk);
            builder.config(config.clone()).start(Journal::default)
        });
        Test::new(app).production_retention()
    }

    fn get(&self, id: u64) -> Arc<dyn Disk> {
        self.0.lock()[&id].clone()
    }

    /// Returns the groups of a host that depend on its journal. A running one is locked.
    fn marked(&self, id: u64) -> Vec<u64> {
        let is_marked = |group: &u64| {
            let (disk, dir) = (self.get(id), path(&format!("groups/{group}/data")));
            !matches!(MarkedLog::open(&*disk, &dir), Ok(None))
        };
        (0..GROUPS).filter(is_marked).collect()
    }

    fn list(&self, id: u64, dir: &str) -> Vec<String> {
        self.get(id).list(&path(dir)).unwrap()
    }
}

fn path(name: &str) -> PathBuf {
    Path::new(ROOT).join(name)
}

async fn keep_busy(cluster: &Cluster) {
    for _ in 0..WRITES {
        write_all(cluster, 1, "x").await;
    }
    sleep(SECOND).await;
}

async fn assert_all_writes(cluster: &Cluster) {
    for group in 0..GROUPS {
        assert_eq!(cluster.group(group).assert_agreement(|journal| journal.0.len()).await, WRITES);
    }
}

#[tokio::test(start_paused = true)]
async fn only_busy_groups_are_in_the_journal() {
    let disks = Disks::default();
    let test = disks.test();
    test.run(async |cluster| {
        keep_busy(&cluster).await;
        assert_eq!(disks.marked(2), [0, 1, 2]);
        for _ in 0..60 {
            cluster.group(1).replica(1).propose("x".into()).await.unwrap();
            sleep(SECOND).await;
        }
        assert_eq!(disks.marked(2), [1]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn power_failure_of_all_hosts_loses_no_write() {
    let disks = Disks::default();
    let test = disks.test().seeds(1..=3);
    test.run(async |cluster| {
        keep_busy(&cluster).await;
        (1..=3).for_each(|id| cluster.crash(id));
        assert_eq!(disks.marked(1), [0, 1, 2]);
        (1..=3).for_each(|id| cluster.restart(id).unwrap());
        assert_all_writes(&cluster).await;
        assert!(statuses(&cluster, 1).iter().all(|status| status.repair.is_none()));
        assert_eq!(disks.marked(1), [0, 1, 2], "logs should have stayed in the journal");
    })
    .await;
}

/// A journal without space is replayed instead of being resumed.
#[tokio::test(start_paused = true)]
async fn power_failure_on_full_disks_loses_no_write() {
    let disks = Disks::default();
    let test = disks.test();
    test.run(async |cluster| {
        (1..=3).for_each(|id| cluster.fill_disk(id));
        keep_busy(&cluster).await;
        (1..=3).for_each(|id| cluster.crash(id));
        assert_eq!(disks.marked(1), [0, 1, 2]);
        (1..=3).for_each(|id| cluster.restart(id).unwrap());
        assert!(disks.marked(1).is_empty());
        cluster.heal();
        assert_all_writes(&cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn stopped_host_has_only_ordinary_directories() {
    let disks = Disks::default();
    let test = disks.test();
    test.run(async |cluster| {
        keep_busy(&cluster).await;
        cluster.groups(3).stop().await.unwrap();
        cluster.crash(3);
        assert_eq!((disks.marked(3), disks.list(3, "journal")), (vec![], vec![]));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn groups_repair_themselves_after_a_corrupt_or_missing_journal() {
    for is_corrupt in [true, false] {
        let disks = Disks::default();
        let test = disks.test();
        test.run(async |cluster| {
            keep_busy(&cluster).await;
            cluster.crash(3);
            let (disk, files) = (disks.get(3), disks.list(3, "journal"));
            if is_corrupt {
                disk.replace_file(&path("journal/manifest"), b"corrupt").unwrap();
            } else {
                disk.remove_dir(&path("journal")).unwrap();
            }
            cluster.restart(3).unwrap();
            assert_eq!(disks.list(3, "kept/journal/1") == files, is_corrupt);
            let is_repaired = || {
                statuses(&cluster, 3)
                    .iter()
                    .all(|status| status.repair.is_some() && status.is_voter)
            };
            timeout(60 * SECOND, until(is_repaired)).await.unwrap();
            assert_all_writes(&cluster).await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn repair_after_a_crash_keeps_a_complete_log() {
    let disks = Disks::default();
    let mut config = Config::default();
    config.catch_up_bytes = 0;
    let test = disks.test_with(config);
    test.run(async |cluster| {
        keep_busy(&cluster).await;
        for _ in 0..2 {
            cluster.group(0).replica(3).take_snapshot().await.unwrap();
            keep_busy(&cluster).await;
        }
        (1..=3).for_each(|id| cluster.crash(id));
        for name in disks.list(3, "groups/0/data/snapshots") {
            let file = path("groups/0/data/snapshots").join(name);
            disks.get(3).replace_file(&file, b"corrupt").unwrap();
        }
        // Without its peers, the group cannot finish the repair.
        cluster.restart(3).unwrap();
        sleep(SECOND).await;
        assert_eq!(disks.marked(3), [1, 2]);
        (1..=2).for_each(|id| cluster.restart(id).unwrap());
        let count = cluster.group(0).assert_agreement(|journal| journal.0.len()).await;
        assert_eq!(count, 3 * WRITES);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn restore_after_a_crash_keeps_a_complete_log() {
    let disks = Disks::default();
    let test = disks.test();
    test.run(async |cluster| {
        keep_busy(&cluster).await;
        cluster.crash(3);
        let disk = disks.get(3);
        disk.create_dir(&path("restored/0/data")).unwrap();
        disk.replace_file(&path("restored/0/data/lock"), b"").unwrap();
        cluster.restart(3).unwrap();
        let dir = path("kept/0/1/data");
        timeout(10 * SECOND, until(|| disk.list(&dir).is_ok_and(|names| !names.is_empty())))
            .await
            .unwrap();
        let kept = OfflineWal::read(disk, &dir, Default::default()).unwrap().unwrap();
        assert!(kept.restored().last > WRITES as u64);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn group_that_could_not_be_repaired_stays_out_of_the_journal() {
    for (voters, self_healing) in [(1, true), (2, true), (3, false)] {
        let (disks, mut config) = (Disks::default(), Config::default());
        config.self_healing = self_healing;
        let test = disks.test_with(config).replicas(voters);
        test.run(async |cluster| {
            keep_busy(&cluster).await;
            assert!(disks.marked(1).is_empty());
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn group_leaves_the_journal_when_it_loses_its_third_voter() {
    let disks = Disks::default();
    let test = disks.test();
    test.run(async |cluster| {
        keep_busy(&cluster).await;
        cluster.group(1).replica(1).change_members(MemberChange::new().remove(3)).await.unwrap();
        sleep(SECOND / 10).await;
        assert_eq!(disks.marked(1), [0, 2]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn full_journal_stops_no_group() {
    let disks = Disks::default();
    let test = disks.test();
    test.run(async |cluster| {
        keep_busy(&cluster).await;
        (1..=3).for_each(|id| cluster.fill_disk(id));
        // The journal is full long before the preallocated segments of the groups are.
        for _ in 0..50 {
            write_all(&cluster, 1, &"x".repeat(200)).await;
        }
        cluster.heal();
        write_all(&cluster, 1, "x").await;
        (1..=3).for_each(|id| cluster.crash(id));
        (1..=3).for_each(|id| cluster.restart(id).unwrap());
        let count = cluster.assert_agreement(|journal| journal.0.len()).await;
        assert_eq!(count, WRITES + 51);
    })
    .await;
}
