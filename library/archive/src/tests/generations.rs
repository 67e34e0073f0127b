//! Clusters that are restored from one another.

use littleraft_tools::restore::Restoration;
use tempfile::TempDir;

use super::store::Fault;
use super::*;
use crate::timeline::Timeline;

const SHORT: Settings = Settings {
    max_lag: Duration::from_millis(10),
    snapshot_interval: Duration::from_millis(300),
    retention: Duration::from_secs(3),
};

/// A single-member cluster with its own route to the store.
struct Host {
    member: Member,
    store: Arc<FaultyStore>,
    _dir: TempDir,
}

impl Host {
    /// Restores the newest state, if there is one, and applies `fault` before the start.
    fn start(store: &FaultyStore, settings: Settings, fault: Fault) -> Self {
        let store = store.route();
        let dir = tempfile::tempdir().unwrap();
        let archive = with_small_parts(Archive::in_store(store.clone()).unwrap());
        let data_dir = dir.path().join("data");
        let mut timelines = archive.bucket.timelines().unwrap().into_iter();
        let has_run =
            |timeline: &Timeline| archive.bucket.chain_end(timeline.id).unwrap().is_some();
        if let Some(newest) = timelines.rfind(has_run) {
            let source = archive.clone().in_timeline(newest.id);
            let past = source.replay(|| Ok(List::default()), RecoveryTarget::Newest);
            let member = Restoration::new(1, [(1, "")], "");
            let restored = past.unwrap().restore(&data_dir, member, &List::default());
            restored.unwrap();
        }
        store.fail(fault);
        let builder = archive.attach(alone().data_dir(data_dir));
        Self {
            member: Member::start(builder, &archive, settings),
            store,
            _dir: dir,
        }
    }

    /// Stops without archiving the remaining writes.
    fn kill(self) {
        drop(self.member.archiver);
        self.member.replica.stop().wait().unwrap();
    }
}

/// Returns an archive and its first cluster.
fn first_cluster(settings: Settings) -> (Arc<FaultyStore>, Archive, Host) {
    let (store, archive) = new_archive();
    let host = Host::start(&store, settings, Fault::None);
    host.member.write_and_flush("first");
    (store, archive, host)
}

fn commands(list: List) -> Vec<Bytes> {
    list.0.into_iter().map(|(_, command)| command).collect()
}

#[test]
fn writes_before_the_first_snapshot_are_restorable() {
    let (store, archive, mut host) = first_cluster(QUICK);
    let mut states = Vec::new();
    for command in ["second", "third"] {
        host.kill();
        host = Host::start(&store, QUICK, Fault::PartsRejected);
        states.push((host.member.write_and_flush(command), host.member.list()));
    }
    host.kill();
    archive.verify().unwrap();
    assert_eq!(commands(states[1].1.clone()), ["first", "second", "third"]);
    assert_eq!(
        replay(&archive, RecoveryTarget::Newest).unwrap(),
        states[1].1
    );
    for (time, list) in states {
        assert_eq!(replay(&archive, RecoveryTarget::At(time)).unwrap(), list);
    }
}

#[test]
fn repeated_failures_of_snapshots_and_deletions_are_reported() {
    for fault in [Fault::PartsRejected, Fault::DeletionsRejected] {
        let retention = SHORT.snapshot_interval;
        let (_, _, host) = first_cluster(Settings { retention, ..SHORT });
        let is_failing = || {
            host.member.write("more");
            host.member.archiver.status().maintenance_error.is_some()
        };
        host.store.fail(fault);
        until("the report", is_failing);
        host.store.clear_fault();
        until("the recovery", || !is_failing());
    }
}

/// Loses disks, partitions hosts from the store and rejects snapshots, in an order that the seed
/// determines. `ARCHIVE_SEEDS=FIRST..END` selects other seeds.
#[test]
fn random_losses_keep_archived_writes() {
    let seeds = std::env::var("ARCHIVE_SEEDS").unwrap_or("0..3".into());
    let (first, end) = seeds.split_once("..").unwrap();
    std::thread::scope(|scope| {
        for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
            let thread = std::thread::Builder::new().name(format!("seed {seed}"));
            thread
                .spawn_scoped(scope, move || run_random_losses(seed))
                .unwrap();
        }
    });
}

fn run_random_losses(seed: u64) {
    let (store, archive, mut host) = first_cluster(SHORT);
    let oldest = host.member.write_and_flush("oldest");
    let mut archived = Vec::new();
    let mut latest = host.member.list();
    // No timeline lasts for a retention period, and the first one must expire nevertheless.
    let is_expired = || {
        let replayed = replay(&archive, RecoveryTarget::At(oldest));
        matches!(replayed, Err(ArchiveError::TargetNotFound(_)))
    };
    let mut random = fastrand::Rng::with_seed(seed);
    let started_at = Instant::now();
    for step in (0..).take_while(|step| *step < 8 || !is_expired()) {
        assert!(started_at.elapsed() < 5 * TIMEOUT, "nothing has expired");

        host.store.fail(Fault::Offline);
        host.member.write("perhaps lost");
        host.kill();
        let faults = [
            Fault::None,
            Fault::None,
            Fault::PartsRejected,
            Fault::Offline,
        ];
        let fault = random.choice(faults).unwrap();
        host = Host::start(&store, SHORT, fault);
        assert!(host.member.list().0.starts_with(&latest.0));
        for write in 0..=random.u8(..3) {
            let time = host.member.write(&format!("{step}.{write}"));
            if fault != Fault::Offline {
                host.member.flush();
                latest = host.member.list();
                archived.push((time, latest.clone()));
            }
        }
        if fault == Fault::None {
            let timeline = crate::TimelineId(host.member.replica.status().cluster_id);
            // Pruning starts after the first snapshot.
            until("two snapshots", || {
                host.member.write("filler");
                let snapshots = archive.bucket.snapshots(timeline).unwrap();
                snapshots.iter().filter(|name| !name.is_inherited).count() > 1
            });
        }
    }
    host.store.clear_fault();
    archived.push((host.member.write_and_flush("last"), host.member.list()));
    host.kill();

    let cutoff = SystemTime::now() - SHORT.retention;
    for (time, list) in archived.into_iter().filter(|(time, _)| *time >= cutoff) {
        assert_eq!(replay(&archive, RecoveryTarget::At(time)).unwrap(), list);
    }
    archive.verify().unwrap();
}
