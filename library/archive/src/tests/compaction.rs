//! Tests that merging segments and thinning out snapshots keep every point in time restorable.

use std::{env, thread};

use littleraft_tools::restore::Restoration;

use super::simulated::*;
use super::store::Fault;
use super::*;
use crate::bucket::MergePolicy;
use crate::chain::Chain;
use crate::segment::Segment;
use crate::snapshot::Manifest;

fn simulate(segment_interval: u64, duration: u64) -> Simulated {
    let mut simulated = Simulated::new(segment_interval);
    simulated.run(duration);
    simulated
}

/// `.ci/long` sets `ARCHIVE_FULL_RATE` for 10 writes/s. By default, the rate is 120 times lower.
#[test]
fn simulated_day_is_compacted_despite_crashes() {
    let interval = env::var_os("ARCHIVE_FULL_RATE").map_or(MINUTE, |_| SECOND / 2);
    let mut day = Simulated::new(interval);
    let mut random = fastrand::Rng::with_seed(0);
    let mut crashes = 0;
    for _ in 0..24 {
        day.run(HOUR);
        // Each segment needs at least a download and a deletion, so the first attempt crashes.
        for _ in 0..3 {
            let operations = random.u64(..HOUR / interval);
            crashes += usize::from(day.store.crash_after(operations, || day.merge()).is_err());
        }
        day.assert_restores(day.end.complete_until);
        assert_eq!(day.merge().unwrap().first(), None);
    }
    let objects = day.objects("").len();
    let writes = day.end.last.position.index - 1;
    println!("{writes} writes, {crashes} crashes, {objects} objects");
    assert!(crashes >= 24 && objects < 1_500);
    assert_eq!(day.objects("/log/2").len() as u64, 5 * MINUTE / interval);
    for _ in 0..20 {
        day.assert_restores(START + random.u64(..DAY));
    }
    day.archive.verify().unwrap();
}

#[test]
fn crash_at_any_step_of_a_merge_loses_nothing() {
    for operations in 0.. {
        let log = simulate(MINUTE, 15 * MINUTE);
        let outcome = log.store.crash_after(operations, || log.merge());
        log.assert_restores(log.end.complete_until);
        log.archive.verify().unwrap();
        log.merge().unwrap();
        log.assert_restores(log.end.complete_until);
        assert_eq!(
            ["/merged/", "/log/2"].map(|dir| log.objects(dir).len()),
            [2, 5]
        );
        if outcome.is_ok() {
            break;
        }
    }
}

#[test]
fn originals_of_a_corrupt_merged_segment_are_kept_and_used() {
    let log = simulate(MINUTE, 15 * MINUTE);
    log.store.fail(Fault::CorruptWrites);
    for _ in 0..2 {
        assert!(log.merge().unwrap().first().unwrap().contains("/merged/"));
        log.assert_restores(log.end.complete_until);
    }
}

#[test]
fn reader_continues_when_listed_segments_are_merged() {
    let log = simulate(5 * SECOND, 15 * MINUTE);
    let first = log.archive.bucket.log(log.id).unwrap()[0].first;
    let mut chain = Chain::new(&log.archive.bucket, log.id, first);
    chain.next().unwrap();
    log.merge().unwrap();
    while chain.next().unwrap().is_some() {}
    assert_eq!(chain.expected, log.end.next());
}

#[test]
fn concurrent_merges_do_not_disturb_readers() {
    let log = simulate(10 * SECOND, HOUR);
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| assert_eq!(log.merge().unwrap().first(), None));
        }
        scope.spawn(|| log.archive.verify().unwrap());
        log.assert_restores(log.end.complete_until);
    });
    log.assert_restores(log.end.complete_until);
    log.archive.verify().unwrap();
}

#[test]
fn paused_writer_cannot_reuse_the_name_of_a_merged_segment() {
    let log = simulate(MINUTE, 15 * MINUTE);
    let bucket = &log.archive.bucket;
    let name = &log.objects("/log/2")[2];
    let mut forked: Segment = bucket.read(name).unwrap();
    forked.entries[0].payload = "from a copy of the cluster".into();
    log.merge().unwrap();
    assert!(!bucket.append(&forked, || log.end.complete_until).unwrap());
    log.assert_restores(log.end.complete_until);
    // The merged segment is not a copy of this object.
    log.merge().unwrap();
    assert!(bucket.find(name).unwrap().is_some());
}

#[test]
fn merging_preserves_gaps_and_lost_segments() {
    let mut log = simulate(MINUTE, 2 * MINUTE);
    log.gap();
    log.run(15 * MINUTE);
    log.archive
        .bucket
        .delete([log.objects("/log/2").remove(7)])
        .unwrap();
    let before = format!("{:?}", spans(&log.archive));
    log.merge().unwrap();
    assert_eq!(format!("{:?}", spans(&log.archive)), before);
    log.assert_restores(START + 2 * MINUTE);
    log.assert_restores(START + 7 * MINUTE);
}

#[test]
fn old_snapshots_are_thinned_except_after_gaps() {
    let mut log = simulate(HOUR, 10 * HOUR);
    log.gap();
    log.run(62 * HOUR);
    log.merge().unwrap();
    for operations in (0..).step_by(7) {
        if log
            .store
            .crash_after(operations, || log.prune(14 * DAY))
            .is_ok()
        {
            break;
        }
    }
    assert_eq!(log.snapshot_hours()[..5], [0, 11, 24, 48, 49]);
    log.archive.verify().unwrap();
    for hour in [3, 9, 23, 47, 72] {
        log.assert_restores(START + hour * HOUR + 30 * MINUTE);
    }
}

/// A writer that lost the response to a manifest write retries under a later name.
#[test]
fn thinning_keeps_parts_that_two_manifests_share() {
    let log = simulate(HOUR, 49 * HOUR);
    let bucket = &log.archive.bucket;
    let mut name = bucket.snapshots(log.id).unwrap()[0];
    let manifest: Manifest = bucket.read(&name.path(log.id)).unwrap();
    name.time += SECOND;
    assert!(bucket.create(&name.path(log.id), &manifest).unwrap());
    log.prune(14 * DAY).unwrap();
    assert!(!log.snapshot_hours().contains(&1));
    log.assert_restores(START + 90 * MINUTE);
    log.archive.verify().unwrap();
}

#[test]
fn snapshot_is_not_thinned_if_its_replacement_is_corrupt() {
    for dir in ["/parts/", "/log/2"] {
        let log = simulate(HOUR, 49 * HOUR);
        log.corrupt(&log.objects(dir)[0]);
        assert!(matches!(
            log.prune(14 * DAY),
            Err(ArchiveError::Corrupt { .. })
        ));
        log.assert_restores(START + 90 * MINUTE);
    }
}

#[test]
fn nothing_is_pruned_in_favor_of_a_corrupt_snapshot() {
    let log = simulate(HOUR, 4 * HOUR);
    log.corrupt(&log.objects("/parts/")[2]);
    assert!(matches!(log.prune(HOUR), Err(ArchiveError::Corrupt { .. })));
    log.assert_restores(START + 150 * MINUTE);
}

#[test]
fn pruning_does_not_rely_on_a_snapshot_that_thinning_may_delete() {
    let log = simulate(HOUR, 55 * HOUR);
    log.merge().unwrap();
    log.prune(DAY).unwrap();
    assert_eq!(log.snapshot_hours()[0], 24);
    assert_eq!(log.archive.bucket.log(log.id).unwrap().len(), 55 - 24);
}

#[test]
fn restarted_archivers_merge_segments() {
    let (_, mut archive) = new_archive();
    archive.bucket.merge_policy = MergePolicy {
        window: SECOND / 10,
        delay: SECOND / 10,
    };
    let mut member = Member::alone(&archive);
    let mut times = Vec::new();
    for round in 1..=4 {
        until("a merge", || {
            times.push(member.write_and_flush("write"));
            objects_with(&archive, "/merged/").len() > 2 * round
        });
        drop(member.archiver);
        member = Member::start_archiver(member.replica, &archive, QUICK);
    }
    let all = member.list();
    for time in times {
        assert_eq!(
            replay(&archive, RecoveryTarget::At(time)).unwrap(),
            all.at(time)
        );
    }
}

#[test]
fn snapshots_of_an_unchanged_state_are_skipped() {
    let (_, archive) = new_archive();
    let snapshot_interval = Duration::from_millis(30);
    let settings = Settings {
        snapshot_interval,
        ..QUICK
    };
    let member = Member::start(alone().disk(MemoryDisk::new()), &archive, settings).flushed();
    let timeline = archive.contents().unwrap().0[0].id;
    let snapshots = || archive.bucket.snapshots(timeline).unwrap();
    member.write_and_flush("last");
    // The snapshot that is being uploaded may lack the last write, but the next one has it.
    let complete = snapshots().len() + 1;
    until("a snapshot of the same state", || {
        snapshots().len() > complete + 1
    });
    let pause = snapshots()[complete + 1].time - snapshots()[complete].time;
    assert!(Duration::from_nanos(pause) >= 24 * snapshot_interval);
}

#[test]
fn thinning_does_not_break_a_restore_in_progress() {
    let mut log = Simulated::new(HOUR / 2);
    log.run(3 * DAY);
    let time = START + 6 * HOUR;
    let member = Restoration::new(1, [(1, "")], "");
    let target = RecoveryTarget::At(system_time(time));
    let first = log.archive.replay(|| Ok(Digest(0)), target).unwrap();
    let thin = || {
        log.prune(14 * DAY).unwrap();
        Ok(Digest(0))
    };
    let concurrent = log.archive.replay(thin, target).unwrap();
    assert!(!log.snapshot_hours().contains(&6));
    let (_, branch) = first.branch(member, 0, 0).unwrap();
    let second = log.archive.replay(thin, RecoveryTarget::BeginOf(branch.id));
    for past in [concurrent, second.unwrap()] {
        assert_eq!(past.machine().0, log.state_at(time));
    }
}
