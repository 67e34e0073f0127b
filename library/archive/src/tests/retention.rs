//! Expired objects are deleted automatically, but never one that is needed within the retention
//! period.

use super::*;

const SHORT: Settings = Settings {
    snapshot_interval: Duration::from_millis(50),
    retention: Duration::from_millis(500),
    ..QUICK
};

fn start(archive: &Archive, settings: Settings) -> Member {
    Member::start(alone().storage(MemoryStorage::new()), archive, settings).flushed()
}

#[test]
fn old_objects_go_and_each_kept_moment_stays() {
    let (_, archive) = archive();
    let member = start(&archive, SHORT);
    let names = |folder: &str| {
        archive
            .bucket
            .list(folder)
            .expect("listing should succeed")
            .into_iter()
            .map(|object| object.location)
    };
    let history = archive.contents().expect("listing should succeed").0[0].id;
    let first = member.archive("first");
    let old: Vec<_> = names(&history.to_string())
        .filter(|path| path.filename() != Some("begin"))
        .collect();
    until("the old objects to be deleted", || {
        member.write("more");
        !names("").any(|path| old.contains(&path))
    });
    let all = member.list();
    member.flushed().stop();

    assert!(matches!(
        replay(&archive, Moment::At(first)),
        Err(ArchiveError::NoSuchMoment(_))
    ));
    let newest = archive
        .bucket
        .snapshots(history)
        .expect("listing should succeed")
        .pop();
    let oldest = moment(newest.expect("a snapshot should exist").time) - SHORT.retention;
    let times = all
        .0
        .iter()
        .map(|entry| moment(entry.0))
        .filter(|time| *time >= oldest);
    for time in times.chain([oldest]) {
        assert_eq!(
            replay(&archive, Moment::At(time)).expect("retained time should be restorable"),
            all.at(time)
        );
    }
}

#[test]
fn a_dead_history_goes_only_when_its_successor_is_as_old_as_its_retention() {
    let (_, archive) = archive();
    let retention = Duration::from_secs(1);
    let dead = start(&archive, Settings { retention, ..QUICK });
    let died = dead.archive("the only copy");
    dead.stop();
    until("the timeline to expire", || {
        died.elapsed()
            .is_ok_and(|age| age > retention + QUICK.max_lag * 5)
    });

    let begun = Instant::now();
    let _successor = start(&archive, SHORT);
    until("the timeline to be pruned", || replay(&archive, Moment::At(died)).is_err());
    assert!(begun.elapsed() >= retention, "{:?}", begun.elapsed());
    let history = archive.contents().expect("listing should succeed").0[0]
        .id
        .to_string();
    let objects = || archive.bucket.list(&history).expect("listing should succeed").len();
    until("only the first and last segments to remain", || {
        objects() == 2
    });
    assert_eq!(
        archive.open_history(0, 100).expect("timeline should be created").revision,
        101
    );
}

#[test]
fn a_shorter_retention_makes_room_in_a_full_store() {
    let (store, archive) = archive();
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
    let _member = Member::of(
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
    let (_, archive) = archive();
    let Member { replica, archiver } = start(&archive, QUICK);
    drop(archiver);
    let (history, now) = (
        archive.contents().unwrap().0[0].id,
        crate::time::cluster_time(&replica),
    );
    let samples = [now - 2, now - 1, now * 2].map(crate::clock::Sample::in_sync);
    let put = |at: usize| archive.bucket.put(&samples[at].path(history), &[]).unwrap();
    put(0);
    put(1);
    let member = Member::of(replica, &archive, SHORT).flushed();
    put(2);
    let kept = || archive.bucket.samples(history).unwrap();
    until("the oldest sample to be pruned", || {
        !kept().contains(&samples[0])
    });
    member.stop();
    assert_eq!(kept(), samples[1..]);
}
