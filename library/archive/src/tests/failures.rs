//! Store failures never block writes, and a replay never skips over lost objects.

use object_store::ObjectStoreExt;

use super::store::Fault;
use super::*;

/// Writes to the cluster during a store fault. Checks that the status reports the fault, and that
/// the archive catches up afterward.
fn assert_recovers_from(fault: Fault, error: Option<&str>) {
    let (store, archive) = new_archive();
    let member = Member::alone(&archive);
    let before = member.write_and_flush("before");
    store.fail(fault);
    let during = member.write("during");
    until("the status to report the fault", || {
        member.write("more");
        let status = member.archiver.status();
        let mentions = |error| {
            status
                .error
                .as_ref()
                .is_some_and(|message| message.contains(error))
        };
        status.behind_since.is_some_and(|since| since >= before) && error.is_none_or(mentions)
    });
    store.clear_fault();
    let all = member.list();
    until("the archive to catch up", || {
        replay(&archive, RecoveryTarget::Newest).is_ok_and(|list| list == all)
    });
    until("the status to recover", || {
        member.archiver.status().behind_since.is_none()
    });
    assert_eq!(spans(&archive).concat().len(), 1, "there should be no gap");
    assert_eq!(
        replay(&archive, RecoveryTarget::At(during)).expect("replay should succeed"),
        all.at(during)
    );
}

#[test]
fn offline_store_does_not_block_writes() {
    assert_recovers_from(Fault::Offline, Some("connection refused"));
}

#[test]
fn slow_store_does_not_block_writes() {
    assert_recovers_from(Fault::BlockWrites, None);
}

#[test]
fn full_store_does_not_block_writes() {
    assert_recovers_from(Fault::Full, Some("no storage space"));
}

#[test]
fn wrong_credentials_do_not_block_writes() {
    assert_recovers_from(
        Fault::WrongCredentials,
        Some("check that the credentials are set and valid"),
    );
}

#[test]
fn lost_store_responses_do_not_duplicate_entries() {
    assert_recovers_from(Fault::LostResponses, Some("timed out"));
}

#[test]
fn long_upload_survives_segment_failures() {
    let (store, archive) = new_archive();
    let member = Member::alone(&archive);
    member.write_and_flush(&"ten parts ".repeat(1_000));
    let first = member.archiver.status().last_snapshot;
    drop(member.archiver);
    store.fail(Fault::Unsteady);
    let frequent = Settings {
        snapshot_interval: Duration::ZERO,
        ..QUICK
    };
    let member = Member::start_archiver(member.replica, &archive, frequent);
    until("the next snapshot", || {
        member.write("");
        std::thread::sleep(QUICK.max_lag);
        member.archiver.status().last_snapshot > first
    });
}

#[test]
fn store_without_conditional_writes_is_rejected() {
    let (store, archive) = new_archive();
    store.fail(Fault::Unconditional);
    let member = Member::start(alone().disk(MemoryDisk::new()), &archive, QUICK);
    let error = || member.archiver.status().error.unwrap_or_default();
    until("the error", || {
        error().contains("does not support conditional writes")
    });
    assert!(segments(&archive).is_empty());
}

#[test]
fn hanging_store_does_not_block_stop() {
    let (store, archive) = new_archive();
    let mut member = Member::alone(&archive);
    member.archiver.drain_timeout = Duration::ZERO;
    store.fail(Fault::BlockWrites);
    member.write("one");
    let started_at = Instant::now();
    member.stop();
    assert!(started_at.elapsed() < TIMEOUT);
}

#[test]
fn long_outage_allows_compaction_and_reports_gap() {
    let (store, archive) = new_archive();
    let member = Member::alone(&archive);
    let before = member.write_and_flush("before");
    store.fail(Fault::Offline);
    until("the upload to fail", || {
        member.archiver.status().error.is_some()
    });
    let lost = member.write("lost");
    compact_log(&member.replica);
    store.clear_fault();
    member.flush();
    let after = member.write_and_flush("after");
    let all = member.list();

    let [one, other] = &spans(&archive)[0][..] else {
        panic!("{:?}", spans(&archive));
    };
    assert!(one.time_range.contains(&before) && other.time_range.contains(&after));
    assert!(!one.time_range.contains(&lost) && !other.time_range.contains(&lost));
    assert!(
        archive
            .contents()
            .expect("listing should succeed")
            .to_string()
            .contains("GAP")
    );
    match replay(&archive, RecoveryTarget::At(lost)) {
        Err(ArchiveError::Gap { after, until, .. }) => {
            assert_eq!(
                (after, until),
                (*one.time_range.end(), Some(*other.time_range.start()))
            );
        }
        other => panic!("{other:?}"),
    }
    for time in [
        before,
        *one.time_range.end(),
        *other.time_range.start(),
        after,
    ] {
        assert_eq!(
            replay(&archive, RecoveryTarget::At(time)).expect("replay should succeed"),
            all.at(time)
        );
    }
}

#[test]
fn deleted_bucket_is_refilled_without_blocking_writes() {
    // Some stores automatically recreate a missing bucket, in which case no write fails.
    for fault in [Fault::NoBucket, Fault::None] {
        let (store, archive) = new_archive();
        let member = Member::alone(&archive);
        member.write_and_flush("before");
        let objects = archive.bucket.list("").expect("listing should succeed");
        store.fail(fault);
        archive
            .bucket
            .delete(objects.into_iter().map(|object| object.location.into()))
            .expect("delete should succeed");
        until("the status to report the fault", || {
            member.write("during");
            fault == Fault::None || member.archiver.status().behind_since.is_some()
        });
        store.clear_fault();
        let all = member.list();
        until("the archive to catch up", || {
            replay(&archive, RecoveryTarget::Newest).is_ok_and(|list| list == all)
        });
    }
}

#[test]
fn lost_segment_is_a_gap() {
    let (_, archive) = new_archive();
    let member = Member::alone(&archive);
    let before = member.write_and_flush("before");
    let count = segments(&archive).len();
    let lost = member.write_and_flush("lost");
    member.write_and_flush("after");
    member.stop();
    archive
        .bucket
        .delete([segments(&archive).remove(count)])
        .expect("delete should succeed");

    assert!(archive.contents().expect("listing should succeed").0[0].ends_with_gap);
    assert_eq!(
        replay(&archive, RecoveryTarget::At(before))
            .expect("replay should succeed")
            .revision(),
        1
    );
    for target in [
        RecoveryTarget::At(lost),
        RecoveryTarget::Revision(3, List::revision),
        RecoveryTarget::Newest,
    ] {
        let rejected = replay(&archive, target);
        assert!(
            matches!(rejected, Err(ArchiveError::Gap { until: None, .. })),
            "{rejected:?}"
        );
    }
}

#[test]
fn corrupt_last_segment_blocks_neither_restores_nor_next_writer() {
    let (store, archive) = new_archive();
    let Member { replica, archiver } = {
        let member = Member::alone(&archive);
        member.write_and_flush("before");
        member.flushed()
    };
    drop(archiver);
    let last = segments(&archive).remove(segments(&archive).len() - 1);
    let objects = store.clone();
    let corrupt = async move { objects.put(&last.into(), "garbage".into()).await };
    archive
        .bucket
        .wait(corrupt)
        .expect("task should run")
        .expect("put should succeed");

    assert!(archive.contents().expect("listing should succeed").0[0].ends_with_gap);
    let rejected = replay(&archive, RecoveryTarget::Newest);
    assert!(
        matches!(rejected, Err(ArchiveError::Corrupt { .. })),
        "{rejected:?}"
    );
    let end = *spans(&archive)[0][0].time_range.end();
    assert_eq!(
        replay(&archive, RecoveryTarget::At(end))
            .expect("replay should succeed")
            .revision(),
        1
    );
    Member::start_archiver(replica, &archive, QUICK)
        .flushed()
        .write_and_flush("after");
    let continued = archive.contents().expect("listing should succeed").0[1].id;
    assert_eq!(
        replay(&archive.in_timeline(continued), RecoveryTarget::Newest)
            .expect("replay should succeed")
            .revision(),
        2
    );
}
