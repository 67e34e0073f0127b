//! Times are translated if the leader's wall clock differs from cluster time.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

/// Waits until the archive has recorded this many jumps of the wall clock.
fn await_jumps(archive: &Archive, count: usize) {
    until("the jump to be archived", || {
        archive.contents().unwrap().0[0].clock_jumps.len() == count
    });
}

#[test]
fn time_is_translated_after_wall_clock_jumps_forward() {
    static HAS_JUMPED: AtomicBool = AtomicBool::new(false);
    let (_, mut archive) = new_archive();
    archive.wall = || SystemTime::now() + HOUR * HAS_JUMPED.load(Ordering::SeqCst).into();
    let member = Member::alone(&archive);
    HAS_JUMPED.store(true, Ordering::SeqCst);
    await_jumps(&archive, 1);
    let offset = member.archiver.status().clock_offset;
    assert!(offset.abs_diff(HOUR) < TIMEOUT, "{offset:?}");

    let written = member.write("precious");
    let expected = member.list();
    let margin = Duration::from_millis(250);
    until("the margin", || {
        written.elapsed().is_ok_and(|elapsed| elapsed > 2 * margin)
    });
    member.write_and_flush("mistake");
    let time = written + margin + HOUR;
    assert_eq!(
        replay(&archive, RecoveryTarget::At(time)).unwrap(),
        expected
    );
    assert!(spans(&archive)[0][0].time_range.contains(&time));
}

#[test]
fn skipped_time_requires_a_cluster_time() {
    static IS_AHEAD: AtomicBool = AtomicBool::new(false);
    let (_, mut archive) = new_archive();
    archive.wall = || SystemTime::now() + HOUR * IS_AHEAD.load(Ordering::SeqCst).into();
    let member = Member::alone(&archive);
    let written = member.write_and_flush("data");
    let expected = member.list();
    IS_AHEAD.store(true, Ordering::SeqCst);
    await_jumps(&archive, 1);
    member.write_and_flush("later");

    let skipped = replay(&archive, RecoveryTarget::At(written + HOUR / 2));
    assert!(
        matches!(skipped, Err(ArchiveError::AmbiguousTime { .. })),
        "{skipped:?}"
    );
    let past = replay(&archive, RecoveryTarget::ClusterTime(written));
    assert_eq!(past.unwrap(), expected);
}

#[test]
fn clock_is_sampled_between_segments() {
    static IS_AHEAD: AtomicBool = AtomicBool::new(false);
    let (_, mut archive) = new_archive();
    archive.wall = || SystemTime::now() + HOUR * IS_AHEAD.load(Ordering::SeqCst).into();
    let _member = Member::start(alone().disk(MemoryDisk::new()), &archive, LAZY).flushed();
    // The writer may run one more step after the flush returns, and that step could detect the
    // first jump.
    for (jumps, is_ahead) in [(1, true), (2, false)] {
        IS_AHEAD.store(is_ahead, Ordering::SeqCst);
        await_jumps(&archive, jumps);
    }
}

#[test]
fn downtime_before_a_start_in_the_future_is_not_a_candidate() {
    use super::simulated::*;
    use crate::clock::ClockSample;

    let mut log = Simulated::new(10 * SECOND);
    log.run(MINUTE);
    // The cluster restarts with a clock that is a year ahead, and then with the correct clock.
    let stopped = log.end.complete_until;
    let year = 365 * DAY;
    log.skip(year);
    let cluster = log.end.complete_until + SECOND;
    log.end.clock = ClockSample {
        cluster,
        wall: cluster - year,
    };
    for sample in [ClockSample::in_sync(log.end.complete_until), log.end.clock] {
        log.archive.bucket.put(&sample.path(log.id), &[]).unwrap();
    }
    log.run(MINUTE);
    let time = stopped + 31 * SECOND;
    let past = log
        .archive
        .replay(|| Ok(Digest(0)), RecoveryTarget::At(system_time(time)));
    assert_eq!(past.unwrap().machine().0, log.state_at(time + year));
}
