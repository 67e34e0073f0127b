//! Point-in-time recovery reproduces each past state exactly.

use std::sync::atomic::{AtomicUsize, Ordering};

use littleraft::status::State;

use super::*;
use crate::Key;
use crate::time::cluster_time;

#[test]
fn every_time_and_revision_is_restored_across_leaders_and_snapshots() {
    let (_, archive) = new_archive();
    let hub = MemoryCluster::new();
    let settings = Settings {
        snapshot_interval: Duration::from_millis(100),
        ..QUICK
    };
    let builders = [1, 2, 3].map(|id| {
        let builder = Replica::builder(id)
            .members([(1, "1"), (2, "2"), (3, "3")])
            .config(config());
        builder.cluster(hub.link(id)).disk(MemoryDisk::new())
    });
    let three = Member::start_all(builders, &archive, settings);
    let leader = || {
        three
            .iter()
            .find(|member| member.replica.status().state == State::Leader)
    };
    let flush = || {
        until("a flush", || {
            leader().is_some_and(|member| member.archiver.flush(Duration::from_secs(1)))
        })
    };
    flush();
    let mut times = Vec::new();
    for round in 0..6 {
        times.extend((0..10).map(|number| three[0].write(&format!("{round}.{number}"))));
        until("another leader", || {
            leader().is_some_and(|member| member.replica.transfer_leadership(None).wait().is_ok())
        });
        times.push(three[1].write("while the next writer takes over"));
        let snapshots = || archive.contents().expect("listing should succeed").0[0].snapshots;
        until("a snapshot", || snapshots() > round + 1);
    }
    flush();

    let all = three[0].list();
    assert_eq!(
        spans(&archive).concat().len(),
        1,
        "expected one timeline without a gap"
    );
    assert_eq!(
        replay(&archive, RecoveryTarget::Newest).expect("replay should succeed"),
        all
    );
    for (count, time) in times.into_iter().enumerate() {
        for time in [time - Duration::from_nanos(1), time] {
            assert_eq!(
                replay(&archive, RecoveryTarget::At(time)).expect("replay should succeed"),
                all.at(time)
            );
        }
        let revision = RecoveryTarget::Revision(count as u64, List::revision);
        assert_eq!(
            replay(&archive, revision).expect("replay should succeed").0,
            all.0[..count]
        );
    }
}

#[test]
fn target_outside_archive_is_rejected() {
    let (_, archive) = new_archive();
    let rejection = |target| {
        replay(&archive, target)
            .expect_err("replay should fail")
            .to_string()
    };
    assert!(rejection(RecoveryTarget::Newest).starts_with("nothing is archived"));
    let member = Member::alone(&archive);
    let now = member.write_and_flush("one");
    let hour = Duration::from_secs(3_600);
    assert!(
        rejection(RecoveryTarget::At(now - hour)).contains("is before the oldest restorable time")
    );
    assert!(
        rejection(RecoveryTarget::At(now + hour)).contains("is after the newest restorable time")
    );
    member.write(DOUBLE);
    member.flush();
    assert!(rejection(RecoveryTarget::Revision(2, List::revision)).contains("past that"));
    assert!(
        rejection(RecoveryTarget::Revision(4, List::revision))
            .contains("no timeline contains this revision")
    );
}

#[test]
fn archive_advances_while_cluster_is_idle() {
    let (_, archive) = new_archive();
    let member = Member::alone(&archive);
    member.write("one");
    let later = system_time(cluster_time(&member.replica)) + QUICK.max_lag * 10;
    until("the later time to be restorable", || {
        replay(&archive, RecoveryTarget::At(later)).is_ok_and(|list| list.revision() == 1)
    });
}

#[test]
fn revision_includes_later_commands_that_do_not_raise_it() {
    let (_, archive) = new_archive();
    let member = Member::alone(&archive);
    for command in ["one", SETTING, SETTING, "two", SETTING] {
        member.write_and_flush(command);
    }
    let all = member.list();
    for (revision, commands) in [(0, 0), (1, 3), (2, 5)] {
        let past = replay(&archive, RecoveryTarget::Revision(revision, List::revision));
        assert_eq!(past.unwrap().0, all.0[..commands]);
    }
}

#[test]
fn idle_cluster_can_be_restored_to_the_present() {
    let (_, mut archive) = new_archive();
    // The reader waits for at most twice the idle interval, so use a long interval to leave enough
    // time on a heavily loaded host.
    let settings = Settings {
        max_lag: Duration::from_secs(20),
        ..QUICK
    };
    let member = Member::start(alone().disk(MemoryDisk::new()), &archive, settings).flushed();
    member.write_and_flush("one");
    // A reader reads the wall clock before each attempt.
    static ATTEMPTS: AtomicUsize = AtomicUsize::new(0);
    archive.wall = || {
        ATTEMPTS.fetch_add(1, Ordering::SeqCst);
        SystemTime::now()
    };
    let now = SystemTime::now() + Duration::from_millis(10);
    until("that time", || now.elapsed().is_ok());
    std::thread::scope(|scope| {
        let replaying = scope.spawn(|| replay(&archive, RecoveryTarget::At(now)));
        until("the reader", || {
            ATTEMPTS.load(Ordering::SeqCst) > 1 || replaying.is_finished()
        });
        // This writes the empty segment early.
        member.flush();
        assert_eq!(replaying.join().unwrap().unwrap(), member.list());
    });
}

#[test]
fn time_after_the_cluster_stopped_is_rejected() {
    let (_, archive) = new_archive();
    Member::alone(&archive).stop();
    let time = SystemTime::now() + Duration::from_millis(200);
    until("that time", || time.elapsed().is_ok());
    let error = replay(&archive, RecoveryTarget::At(time))
        .unwrap_err()
        .to_string();
    assert!(error.contains("archived nothing since then"), "{error}");
}

#[test]
fn last_writes_are_archived_on_stop() {
    let (_, archive) = new_archive();
    let infrequent = Settings {
        max_lag: Duration::from_secs(3_600),
        ..QUICK
    };
    let member = Member::start(alone().disk(MemoryDisk::new()), &archive, infrequent).flushed();
    member.write("last");
    member.stop();
    assert_eq!(
        replay(&archive, RecoveryTarget::Newest)
            .expect("replay should succeed")
            .revision(),
        1
    );
}

#[test]
fn encrypted_archive_reveals_dates_but_no_data() {
    let dir = tempfile::tempdir().expect("temp dir should be writable");
    let plain = with_small_parts(
        Archive::open(&dir.path().join("archive").to_string_lossy()).expect("archive should open"),
    );
    let archive = plain
        .clone()
        .with_key(Key::new(&[7; 32]).expect("key should be long enough"));
    let member = Member::alone(&archive);
    let day = crate::time::Utc(member.write_and_flush("a secret")).to_string()[..10].to_owned();
    member.stop();
    assert!(segments(&archive).iter().any(|name| name.contains(&day)));
    for object in archive.bucket.list("").expect("listing should succeed") {
        let bytes = std::fs::read(dir.path().join("archive").join(object.location.as_ref()));
        assert!(
            !bytes
                .expect("object should be readable")
                .windows(6)
                .any(|window| window == b"secret")
        );
    }
    assert!(matches!(
        replay(&plain, RecoveryTarget::Newest),
        Err(ArchiveError::KeyMismatch(_))
    ));
    assert_eq!(
        replay(&archive, RecoveryTarget::Newest)
            .expect("replay should succeed")
            .0[0]
            .1,
        "a secret"
    );
}

#[test]
fn last_revision_before_a_gap_names_a_usable_time() {
    let (_, archive) = new_archive();
    let member = Member::alone(&archive);
    member.write_and_flush("one");
    let expected = member.list();
    let count = segments(&archive).len();
    member.write_and_flush(SETTING);
    member.write_and_flush("two");
    member.stop();
    archive
        .bucket
        .delete([segments(&archive).remove(count)])
        .unwrap();

    let error = replay(&archive, RecoveryTarget::Revision(1, List::revision))
        .unwrap_err()
        .to_string();
    let mut words = error
        .split(' ')
        .skip_while(|word| *word != "--at-cluster-time");
    let time = crate::time::parse(words.nth(1).expect(&error)).unwrap();
    assert_eq!(
        replay(&archive, RecoveryTarget::ClusterTime(time)).unwrap(),
        expected
    );
}
