//! Tests of timeline selection. A replay must consider every timeline, and must fail if more than
//! one matches.

use littleraft_tools::restore::Restoration;
use object_store::ObjectStoreExt;
use tempfile::TempDir;

use super::*;
use crate::TimelineId;

fn ids(archive: &Archive) -> Vec<TimelineId> {
    let timelines = archive.contents().unwrap().0;
    timelines.iter().map(|timeline| timeline.id).collect()
}

/// Returns the timelines that a replay reports as ambiguous.
fn choices(archive: &Archive, target: RecoveryTarget<List>) -> Vec<TimelineId> {
    match replay(archive, target) {
        Err(ArchiveError::Ambiguous(listed)) => {
            listed.0.iter().map(|timeline| timeline.id).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn restore(archive: &Archive, target: RecoveryTarget<List>) -> (Member, TempDir) {
    let temporary = TempDir::new().unwrap();
    let member = Restoration::new(1, [(1, "")], "");
    let dir = temporary.path().join("data");
    let past = archive.replay(|| Ok(List::default()), target).unwrap();
    past.restore(&dir, member, &List::default()).unwrap();
    let member = Member::start(alone().data_dir(dir), archive, QUICK);
    (member.flushed(), temporary)
}

/// Stops a member, and waits until it can no longer write and its last segment is in the past.
fn stop_and_wait(member: Member, archive: &Archive) {
    member.stop();
    let last = spans(archive).concat().pop().unwrap();
    until("the end", || last.time_range.end().elapsed().is_ok());
}

#[test]
fn cluster_restarted_with_empty_disks_is_not_chosen_silently() {
    let (_, archive) = new_archive();
    let old = Member::alone(&archive);
    let before = old.write_and_flush("data");
    let data = old.list();
    stop_and_wait(old, &archive);
    let after = Member::alone(&archive).write_and_flush("almost empty");

    let both = ids(&archive);
    assert_eq!(choices(&archive, RecoveryTarget::Newest), both);
    assert_eq!(choices(&archive, RecoveryTarget::At(after)), both);
    assert_eq!(replay(&archive, RecoveryTarget::At(before)).unwrap(), data);
    let chosen = archive.in_timeline(both[0]);
    assert_eq!(replay(&chosen, RecoveryTarget::Newest).unwrap(), data);
}

#[test]
fn restored_timeline_supersedes_origin_without_later_writes() {
    let (_, archive) = new_archive();
    let old = Member::alone(&archive);
    old.write_and_flush("old");
    stop_and_wait(old, &archive);
    let (new, _dir) = restore(&archive, RecoveryTarget::Newest);
    new.write_and_flush("new");
    assert_eq!(
        replay(&archive, RecoveryTarget::Newest).unwrap(),
        new.list()
    );
}

#[test]
fn origin_with_later_writes_is_not_superseded() {
    let (_, archive) = new_archive();
    let old = Member::alone(&archive);
    let early = old.write_and_flush("early");
    old.write_and_flush("late");
    stop_and_wait(old, &archive);
    let (new, _dir) = restore(&archive, RecoveryTarget::At(early));
    let time = new.write_and_flush("new");
    assert_eq!(choices(&archive, RecoveryTarget::Newest), ids(&archive));
    assert_eq!(
        replay(&archive, RecoveryTarget::At(time)).unwrap(),
        new.list()
    );
}

#[test]
fn copy_does_not_supersede_origin_that_kept_running() {
    let (_, archive) = new_archive();
    let original = Member::alone(&archive);
    original.write_and_flush("data");
    let (copy, _dir) = restore(&archive, RecoveryTarget::Newest);
    original.flushed().stop();
    let time = copy.write_and_flush("experiment");
    assert_eq!(choices(&archive, RecoveryTarget::Newest), ids(&archive));
    assert_eq!(choices(&archive, RecoveryTarget::At(time)), ids(&archive));
}

#[test]
fn timeline_survives_loss_or_corruption_of_its_record() {
    const RECORD: &str = "histories/000001";
    let (store, archive) = new_archive();
    let member = Member::alone(&archive);
    member.write_and_flush("data");
    let data = member.list();
    member.stop();
    let before = ids(&archive);

    let corrupt = async move { store.put(&RECORD.into(), "garbage".into()).await };
    archive.bucket.wait(corrupt).unwrap().unwrap();
    assert_eq!(replay(&archive, RecoveryTarget::Newest).unwrap(), data);
    archive.bucket.delete([RECORD.into()]).unwrap();
    assert_eq!(replay(&archive, RecoveryTarget::Newest).unwrap(), data);
    assert_eq!(ids(&archive), before);
    assert_eq!(archive.create_timeline(0, 100).unwrap().revision, 101);
}

#[test]
fn writer_replaces_lost_record_and_continues_its_timeline() {
    const RECORD: &str = "histories/000001";
    let (_, archive) = new_archive();
    let member = Member::alone(&archive);
    let time = member.write_and_flush("early");
    let before = ids(&archive);
    archive.bucket.delete([RECORD.into()]).unwrap();
    until("the record", || {
        member.write_and_flush("late");
        archive.bucket.find(RECORD).unwrap().is_some()
    });
    assert_eq!(ids(&archive), before);
    let past = replay(&archive, RecoveryTarget::At(time)).unwrap();
    assert_eq!(past, member.list().at(time));
}

#[test]
fn copy_does_not_supersede_origin_that_may_be_idle() {
    let (_, mut archive) = new_archive();
    let original = Member::start(alone().disk(MemoryDisk::new()), &archive, LAZY).flushed();
    original.write_and_flush("data");
    stop_and_wait(original, &archive);
    let (copy, _dir) = restore(&archive, RecoveryTarget::Newest);
    let time = copy.write_and_flush("experiment");
    assert_eq!(choices(&archive, RecoveryTarget::Newest), ids(&archive));
    assert_eq!(choices(&archive, RecoveryTarget::At(time)), ids(&archive));
    archive.wall = || SystemTime::now() + 2 * LAZY.max_lag;
    assert_eq!(
        replay(&archive, RecoveryTarget::Newest).unwrap(),
        copy.list()
    );
}
