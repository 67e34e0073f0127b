//! Tests that expired objects are deleted automatically, and that objects needed for a restore
//! within the retention period are kept.

use super::*;

const SHORT: Settings = Settings {
    snapshot_interval: Duration::from_millis(50),
    retention: Duration::from_millis(500),
    ..QUICK
};

fn start(archive: &Archive, settings: Settings) -> Member {
    Member::start(alone().disk(MemoryDisk::new()), archive, settings).flushed()
}

#[test]
fn pruning_keeps_every_retained_time_restorable() {
    let (_, archive) = new_archive();
    let member = start(&archive, SHORT);
    let names = |dir: &str| {
        archive
            .bucket
            .list(dir)
            .expect("listing should succeed")
            .into_iter()
            .map(|object| object.location)
    };
    let timeline = archive.contents().expect("listing should succeed").0[0].id;
    let first = member.write_and_flush("first");
    let old: Vec<_> = names(&timeline.to_string())
        .filter(|path| path.filename() != Some("begin"))
        .collect();
    until("the old objects to be deleted", || {
        member.write("more");
        !names("").any(|path| old.contains(&path))
    });
    let all = member.list();
    member.flushed().stop();

    assert!(matches!(
        replay(&archive, RecoveryTarget::At(first)),
        Err(ArchiveError::TargetNotFound(_))
    ));
    let newest = archive
        .bucket
        .snapshots(timeline)
        .expect("listing should succeed")
        .pop();
    let oldest = system_time(newest.expect("a snapshot should exist").time) - SHORT.retention;
    let times = all
        .0
        .iter()
        .map(|entry| system_time(entry.0))
        .filter(|time| *time >= oldest);
    for time in times.chain([oldest]) {
        assert_eq!(
            replay(&archive, RecoveryTarget::At(time)).expect("retained time should be restorable"),
            all.at(time)
        );
    }
}

#[test]
fn old_timeline_is_pruned_only_once_successor_outlives_retention() {
    let (_, archive) = new_archive();
    let retention = Duration::from_secs(1);
    let old = start(&archive, Settings { retention, ..QUICK });
    let stopped_at = old.write_and_flush("the only copy");
    old.stop();
    until("the timeline to expire", || {
        stopped_at
            .elapsed()
            .is_ok_and(|age| age > retention + QUICK.max_lag * 5)
    });

    let started_at = Instant::now();
    let _successor = start(&archive, SHORT);
    until("the timeline to be pruned", || {
        replay(&archive, RecoveryTarget::At(stopped_at)).is_err()
    });
    assert!(
        started_at.elapsed() >= retention,
        "{:?}",
        started_at.elapsed()
    );
    let timeline = archive.contents().expect("listing should succeed").0[0]
        .id
        .to_string();
    let objects = || {
        archive
            .bucket
            .list(&timeline)
            .expect("listing should succeed")
            .len()
    };
    until("only the first and last segments to remain", || {
        objects() == 2
    });
    assert_eq!(
        archive
            .create_timeline(0, 100)
            .expect("timeline should be created")
            .revision,
        101
    );
}

#[test]
fn downtime_of_the_writer_does_not_expire_other_timelines() {
    let (_, archive) = new_archive();
    let retention = Duration::from_secs(1);
    let settings = Settings { retention, ..SHORT };
    let Member { replica, archiver } = start(&archive, settings);
    drop(archiver);
    let production = start(&archive, Settings { retention, ..QUICK });
    let lost_at = production.write_and_flush("the only copy");
    production.stop();
    until("the retention period to pass", || {
        lost_at.elapsed().is_ok_and(|age| age > retention * 2)
    });

    let resumed_at = Instant::now();
    let copy = Member::start_archiver(replica, &archive, settings);
    until("the timeline to be pruned", || {
        copy.write("more");
        archive.contents().unwrap().0[1].snapshots == 0
    });
    let elapsed = resumed_at.elapsed();
    assert!(elapsed >= retention, "{elapsed:?}");
}

#[test]
fn shorter_retention_frees_space_in_full_store() {
    let (store, archive) = new_archive();
    let Member { replica, archiver } = start(
        &archive,
        Settings {
            retention: QUICK.retention,
            ..SHORT
        },
    );
    let snapshots = || archive.contents().expect("listing should succeed").0[0].snapshots;
    until("some snapshots", || snapshots() > 3);
    drop(archiver);
    store.fail(super::store::Fault::Full);
    let _member = Member::start_archiver(
        replica,
        &archive,
        Settings {
            retention: Duration::ZERO,
            ..QUICK
        },
    );
    until("the old snapshots to be deleted", || snapshots() <= 2);
}

#[test]
fn pruning_keeps_the_last_clock_sample_before_the_oldest_segment() {
    let (_, archive) = new_archive();
    let Member { replica, archiver } = start(&archive, QUICK);
    drop(archiver);
    let timeline = archive.contents().unwrap().0[0].id;
    let now = crate::time::cluster_time(&replica);
    let samples = [now - 2, now - 1, now * 2].map(crate::clock::ClockSample::in_sync);
    let put = |at: usize| {
        archive
            .bucket
            .put(&samples[at].path(timeline), &[])
            .unwrap()
    };
    put(0);
    put(1);
    let member = Member::start_archiver(replica, &archive, SHORT).flushed();
    put(2);
    let remaining = || archive.bucket.samples(timeline).unwrap();
    until("the oldest sample to be pruned", || {
        !remaining().contains(&samples[0])
    });
    member.stop();
    assert_eq!(remaining(), samples[1..]);
}
