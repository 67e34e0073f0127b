//! Store failures never block writes, and a replay never skips over lost objects.

use object_store::ObjectStoreExt;

use super::store::Fault;
use super::*;

/// Writes to the cluster during a store fault. Checks that the status reports the fault, and that
/// the archive catches up afterward.
fn goes_on_after(fault: Fault, error: Option<&str>) {
    let (store, archive) = archive();
    let member = Member::alone(&archive);
    let before = member.archive("before");
    store.fail(fault);
    let during = member.write("during");
    until("the status to report the fault", || {
        member.write("more");
        let status = member.archiver.status();
        let says = |error| status.error.as_ref().is_some_and(|message| message.contains(error));
        status.behind_since.is_some_and(|since| since >= before) && error.is_none_or(says)
    });
    store.fail(Fault::None);
    let all = member.list();
    until("the archive to catch up", || {
        replay(&archive, Moment::Newest).is_ok_and(|list| list == all)
    });
    until("the status to recover", || {
        member.archiver.status().behind_since.is_none()
    });
    assert_eq!(spans(&archive).concat().len(), 1, "there should be no gap");
    assert_eq!(
        replay(&archive, Moment::At(during)).expect("replay should succeed"),
        all.at(during)
    );
}

#[test]
fn a_store_that_is_offline_costs_no_write() {
    goes_on_after(Fault::Offline, Some("connection refused"));
}

#[test]
fn a_slow_store_costs_no_write() {
    goes_on_after(Fault::Slow, None);
}

#[test]
fn a_full_store_costs_no_write() {
    goes_on_after(Fault::Full, Some("no storage space"));
}

#[test]
fn wrong_credentials_cost_no_write() {
    goes_on_after(
        Fault::WrongCredentials,
        Some("check that the credentials are set and valid"),
    );
}

#[test]
fn lost_answers_of_the_store_double_no_entry() {
    goes_on_after(Fault::LostAnswers, Some("timed out"));
}

#[test]
fn a_long_upload_outlasts_the_failures_of_segments() {
    let (store, archive) = archive();
    let member = Member::alone(&archive);
    member.archive(&"ten parts ".repeat(1_000));
    let first = member.archiver.status().last_snapshot;
    drop(member.archiver);
    store.fail(Fault::Unsteady);
    let often = Settings {
        snapshot_interval: Duration::ZERO,
        ..QUICK
    };
    let member = Member::of(member.replica, &archive, often);
    until("the next snapshot", || {
        member.write("");
        std::thread::sleep(QUICK.max_lag);
        member.archiver.status().last_snapshot > first
    });
}

#[test]
fn a_store_without_conditional_writes_is_refused() {
    let (store, archive) = archive();
    store.fail(Fault::Unconditional);
    let member = Member::start(alone().storage(MemoryStorage::new()), &archive, QUICK);
    let error = || member.archiver.status().error.unwrap_or_default();
    until("the error", || {
        error().contains("does not support conditional writes")
    });
    assert!(segments(&archive).is_empty());
}

#[test]
fn a_store_that_hangs_holds_no_stop_up() {
    let (store, archive) = archive();
    let mut member = Member::alone(&archive);
    member.archiver.drain_timeout = Duration::ZERO;
    store.fail(Fault::Slow);
    member.write("one");
    let begun = Instant::now();
    member.stop();
    assert!(begun.elapsed() < TIMEOUT);
}

#[test]
fn a_store_that_is_offline_for_long_keeps_no_log_and_its_gap_is_told() {
    let (store, archive) = archive();
    let member = Member::alone(&archive);
    let before = member.archive("before");
    store.fail(Fault::Offline);
    until("the upload to fail", || member.archiver.status().error.is_some());
    let lost = member.write("lost");
    cut_log(&member.replica);
    store.fail(Fault::None);
    member.flush();
    let (after, all) = (member.archive("after"), member.list());

    let [one, other] = &spans(&archive)[0][..] else {
        panic!("{:?}", spans(&archive));
    };
    assert!(one.moments.contains(&before) && other.moments.contains(&after));
    assert!(!one.moments.contains(&lost) && !other.moments.contains(&lost));
    assert!(
        archive
            .contents()
            .expect("listing should succeed")
            .to_string()
            .contains("GAP")
    );
    match replay(&archive, Moment::At(lost)) {
        Err(ArchiveError::Gap { after, until, .. }) => {
            assert_eq!(
                (after, until),
                (*one.moments.end(), Some(*other.moments.start()))
            );
        }
        other => panic!("{other:?}"),
    }
    for time in [before, *one.moments.end(), *other.moments.start(), after] {
        assert_eq!(
            replay(&archive, Moment::At(time)).expect("replay should succeed"),
            all.at(time)
        );
    }
}

#[test]
fn a_bucket_that_disappears_costs_no_write_and_is_filled_again() {
    // Some stores recreate a missing bucket, so that no write fails.
    for fault in [Fault::NoBucket, Fault::None] {
        let (store, archive) = archive();
        let member = Member::alone(&archive);
        member.archive("before");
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
        store.fail(Fault::None);
        let all = member.list();
        until("the archive to catch up", || {
            replay(&archive, Moment::Newest).is_ok_and(|list| list == all)
        });
    }
}

#[test]
fn a_lost_segment_is_a_gap() {
    let (_, archive) = archive();
    let member = Member::alone(&archive);
    let before = member.archive("before");
    let count = segments(&archive).len();
    let (lost, _) = (member.archive("lost"), member.archive("after"));
    member.stop();
    archive
        .bucket
        .delete([segments(&archive).remove(count)])
        .expect("delete should succeed");

    assert!(archive.contents().expect("listing should succeed").0[0].ends_with_gap);
    assert_eq!(
        replay(&archive, Moment::At(before))
            .expect("replay should succeed")
            .revision(),
        1
    );
    for moment in [
        Moment::At(lost),
        Moment::Revision(3, List::revision),
        Moment::Newest,
    ] {
        let refused = replay(&archive, moment);
        assert!(
            matches!(refused, Err(ArchiveError::Gap { until: None, .. })),
            "{refused:?}"
        );
    }
}

#[test]
fn a_damaged_last_segment_is_told_and_stops_neither_restores_nor_the_next_writer() {
    let (store, archive) = archive();
    let Member { replica, archiver } = {
        let member = Member::alone(&archive);
        member.archive("before");
        member.flushed()
    };
    drop(archiver);
    let (last, whole) = (
        segments(&archive).remove(segments(&archive).len() - 1),
        store.clone(),
    );
    let damage = async move { whole.put(&last.into(), "garbage".into()).await };
    archive
        .bucket
        .wait(damage)
        .expect("task should run")
        .expect("put should succeed");

    assert!(archive.contents().expect("listing should succeed").0[0].ends_with_gap);
    let refused = replay(&archive, Moment::Newest);
    assert!(
        matches!(refused, Err(ArchiveError::Damaged { .. })),
        "{refused:?}"
    );
    let end = *spans(&archive)[0][0].moments.end();
    assert_eq!(
        replay(&archive, Moment::At(end))
            .expect("replay should succeed")
            .revision(),
        1
    );
    Member::of(replica, &archive, QUICK)
        .flushed()
        .archive("after");
    let continued = archive.contents().expect("listing should succeed").0[1].id;
    assert_eq!(
        replay(&archive.in_history(continued), Moment::Newest)
            .expect("replay should succeed")
            .revision(),
        2
    );
}
