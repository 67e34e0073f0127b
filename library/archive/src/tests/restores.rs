//! Restores from a store that fails, is read-only or has corrupt objects.

use littleraft_tools::restore::Restoration;
use object_store::ObjectStoreExt;

use super::store::Fault;
use super::*;

/// Returns an archive with at least two snapshots, and its final state.
fn with_snapshots() -> (Arc<FaultyStore>, Archive, List) {
    let (store, archive) = new_archive();
    let frequent = Settings {
        snapshot_interval: Duration::ZERO,
        ..QUICK
    };
    let member = Member::start(alone().disk(MemoryDisk::new()), &archive, frequent).flushed();
    let written = member.write_and_flush(&"three parts ".repeat(200));
    for _ in 0..2 {
        let last = member.archiver.status().last_snapshot.max(Some(written));
        until("a snapshot", || {
            member.archiver.status().last_snapshot > last
        });
    }
    let all = member.list();
    member.stop();
    (store, archive, all)
}

fn objects(archive: &Archive) -> Vec<String> {
    let objects = archive.bucket.list("").unwrap();
    objects
        .into_iter()
        .map(|object| object.location.into())
        .collect()
}

#[test]
fn store_failure_is_not_reported_as_corruption() {
    let (store, archive, _) = with_snapshots();
    store.fail(Fault::PartsUnavailable);
    let mut attempts = 0;
    let new = || {
        attempts += 1;
        Ok(List::default())
    };
    let error = archive.replay(new, RecoveryTarget::Newest).err();
    assert!(
        matches!(error, Some(ArchiveError::Store { .. })),
        "{error:?}"
    );
    assert_eq!(attempts, 1);
}

#[test]
fn unread_object_is_not_suggested_for_removal() {
    let (store, archive) = new_archive();
    Member::alone(&archive).stop();
    store.fail(Fault::NotFound);
    let error = archive
        .contents()
        .expect_err("listing should fail")
        .to_string();
    assert!(error.ends_with("is missing"), "{error}");
    assert!(!error.contains("move"), "{error}");
}

#[test]
fn corrupt_snapshot_falls_back_to_an_older_one() {
    let (store, archive, all) = with_snapshots();
    let second_parts = objects(&archive).into_iter();
    for name in second_parts.filter(|name| name.contains("/parts/") && name.ends_with("/000002")) {
        let store = store.clone();
        let corrupt = async move { store.put(&name.into(), "garbage".into()).await };
        archive.bucket.wait(corrupt).unwrap().unwrap();
    }
    let past = archive.replay(|| Ok(List::default()), RecoveryTarget::Newest);
    assert_eq!(*past.unwrap().machine(), all);
}

#[test]
fn read_only_restore_gives_equal_states_the_same_cluster() {
    let (store, archive) = new_archive();
    let old = Member::alone(&archive);
    let early = old.write_and_flush("early");
    let late = old.write_and_flush("late");
    let branch = |id: u64, time| {
        let archive = archive.clone().read_only();
        archive
            .check_writable()
            .expect("a read-only archive should skip the check");
        let past = archive.replay(|| Ok(List::default()), RecoveryTarget::At(time));
        let member = Restoration::new(id, [(1, "1"), (2, "2")], "");
        past.unwrap().branch(member, 1, 100).unwrap().1
    };
    let first = branch(1, early);
    old.write_and_flush("the source cluster is still running");
    store.fail(Fault::Full);
    let error = archive.check_writable();
    assert!(
        matches!(error, Err(ArchiveError::NotWritable(_))),
        "{error:?}"
    );
    assert_eq!(branch(2, early), first);
    assert_ne!(branch(2, late).id, first.id);
}

#[test]
fn dry_run_detects_a_conflict_and_changes_nothing() {
    let (_, archive) = new_archive();
    Member::alone(&archive).stop();
    let branch = |archive: &Archive, id: u64| {
        archive.check_writable()?;
        let past = archive.replay(|| Ok(List::default()), RecoveryTarget::Newest)?;
        past.branch(Restoration::new(id, [(1, "1"), (2, "2")], ""), 0, 0)
    };
    let dry = archive.clone().dry_run();
    let before = objects(&archive);
    branch(&dry, 1).expect("dry run");
    assert_eq!(objects(&archive), before);
    branch(&archive, 1).unwrap();
    assert!(matches!(
        branch(&dry, 2),
        Err(ArchiveError::AlreadyRestored(..))
    ));
}
