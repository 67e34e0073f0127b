//! Tests of the restore on an empty start. The server and the apps test it with real processes.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use little_raft::cluster::{self, ReplicaId};

use super::simulated::*;
use super::store::Fault;
use super::*;
use crate::empty_start::agreement::Participant;
use crate::empty_start::source::Obstacle;

fn participants<const N: usize>(archive: &Archive) -> [Participant<'_>; N] {
    let members = Vec::from_iter((1..=N as u64).map(|id| cluster::Member::voter(id, "")));
    std::array::from_fn(|at| Participant::new(archive, members[at].id, &members, ""))
}

/// Returns the timeline of a three-member cluster that stopped long ago.
fn stopped() -> Simulated {
    let mut log = Simulated::new(MINUTE);
    log.archive.initialize("").unwrap();
    log.run(MINUTE);
    log
}

/// A clock that advances by an hour whenever it is read.
fn later() -> Instant {
    static HOURS: AtomicU32 = AtomicU32::new(0);
    Instant::now() + Duration::from_secs(3_600) * HOURS.fetch_add(1, Ordering::Relaxed)
}

/// Polls twice, so that the archive has been unchanged for long enough.
fn wait(participant: &mut Participant<'_>) -> Result<Option<Archive>, Obstacle> {
    drop(participant.poll(later));
    participant.poll(later)
}

fn unclaimed(participant: &mut Participant<'_>) -> Vec<ReplicaId> {
    match wait(participant) {
        Err(Obstacle::Unclaimed(members)) => members,
        other => panic!("member should wait for claims: {other:?}"),
    }
}

#[test]
fn members_restore_into_one_timeline_once_all_are_empty() {
    let log = stopped();
    let mut all = participants::<3>(&log.archive);
    assert_eq!(unclaimed(&mut all[0]).len(), 2);
    assert_eq!(unclaimed(&mut all[1]), [ReplicaId(3)]);
    // The last member repeats its restore, as it would after a crash.
    let ids = [2, 0, 1, 2].map(|at| {
        let archive = wait(&mut all[at]).unwrap().unwrap();
        Simulated::branch(&archive, &all[at].restoration).unwrap()
    });
    assert_eq!(ids, [ids[0]; 4]);
    assert_eq!(log.archive.contents().unwrap().0.len(), 2);
}

#[test]
fn new_segment_invalidates_claims_and_running_restores() {
    let mut log = stopped();
    let archive = log.archive.clone();
    let [mut one, mut two, mut three] = participants(&archive);
    unclaimed(&mut one);
    unclaimed(&mut two);
    let agreed = wait(&mut three).unwrap().unwrap();
    log.run(MINUTE);
    assert!(Simulated::branch(&agreed, &three.restoration).is_err());
    assert_eq!(unclaimed(&mut three).len(), 2);
    three.withdraw();
    assert_eq!(unclaimed(&mut one).len(), 2);
}

#[test]
fn member_waits_while_other_members_may_have_data() {
    let log = stopped();
    let [mut sole] = participants(&log.archive);
    assert!(matches!(sole.poll(later), Err(Obstacle::MoreMembers(3))));
}

#[test]
fn outage_of_the_store_does_not_count_as_silence() {
    check_outage(Fault::Offline);
}

#[test]
fn rejected_writes_do_not_count_as_silence() {
    check_outage(Fault::Full);
}

fn check_outage(fault: Fault) {
    let (log, start) = (stopped(), Instant::now());
    let [mut one, _, _] = participants(&log.archive);
    let mut poll = |seconds| one.poll(|| start + Duration::from_secs(seconds));
    for seconds in [0, 9] {
        assert!(matches!(poll(seconds), Err(Obstacle::Active(_))));
    }
    log.store.fail(fault);
    assert!(matches!(poll(14), Err(Obstacle::Archive(_))));
    log.store.fail(Fault::None);
    for seconds in [50, 60] {
        assert!(matches!(poll(seconds), Err(Obstacle::Active(_))));
    }
    assert!(matches!(poll(61), Err(Obstacle::Unclaimed(_))));
}

#[test]
fn other_token_neither_restores_nor_fences() {
    let (archive, _) = archived_list();
    let (before, members) = (objects_with(&archive, ""), [cluster::Member::voter(1, "")]);
    let mut other = Participant::new(&archive, ReplicaId(1), &members, "other");
    assert!(matches!(
        wait(&mut other),
        Err(Obstacle::Archive(ArchiveError::TokenMismatch(_)))
    ));
    assert!(archive.initialize("other").is_err());
    assert_eq!(objects_with(&archive, ""), before);
}

#[test]
fn fenced_timeline_is_not_restored_for_other_members() {
    let (archive, _) = archived_list();
    drop(restore(
        &archive,
        &tempfile::tempdir().unwrap().path().join("data"),
        || (),
    ));
    let members = [cluster::Member::voter(1, "elsewhere")];
    let mut other = Participant::new(&archive, ReplicaId(1), &members, "");
    assert!(matches!(wait(&mut other), Err(Obstacle::Taken(_))));
}

#[test]
fn unreachable_or_ambiguous_archive_is_not_treated_as_empty() {
    let (store, archive) = archive();
    let [mut sole] = participants(&archive);
    assert!(matches!(sole.poll(later), Err(Obstacle::NoMarker)));
    store.fail(Fault::CorruptWrites);
    archive.bucket.put("marker", &[]).unwrap();
    assert!(matches!(sole.poll(later), Err(Obstacle::Archive(_))));
    store.fail(Fault::None);
    archive.bucket.delete(["marker".into()]).unwrap();
    archive.initialize("").unwrap();
    assert!(matches!(sole.poll(later), Ok(None)));
    for fault in [Fault::Offline, Fault::WrongCredentials, Fault::NoBucket] {
        store.fail(fault);
        assert!(sole.poll(later).is_err());
    }
    store.fail(Fault::None);
    Member::alone(&archive).stop();
    Member::alone(&archive).stop();
    assert!(matches!(sole.poll(later), Err(Obstacle::Ambiguous(_))));
}

fn archived_list() -> (Archive, List) {
    let (_, archive) = archive();
    archive.initialize("").unwrap();
    let member = Member::alone(&archive);
    member.archive("kept");
    let list = member.list();
    member.stop();
    (archive, list)
}

pub fn restore(archive: &Archive, dir: &Path, before_commit: fn()) -> Builder<List> {
    let restored = archive.restore_if_empty(alone().data_dir(dir), |archive, member, target| {
        let past = archive.replay(|| Ok(List::default()), RecoveryTarget::Newest)?;
        past.restore(target, member, &List::default())?;
        before_commit();
        Ok(())
    });
    restored.unwrap()
}

#[test]
fn interrupted_restore_is_repeated_or_completed() {
    let ((archive, list), parent) = (archived_list(), tempfile::tempdir().unwrap());
    let dir = parent.path().join("data");
    let crash = || restore(&archive, &dir, || panic!("simulated crash"));
    assert!(catch_unwind(AssertUnwindSafe(crash)).is_err());
    drop(restore(&archive, &dir, || ()));

    // A crash after the commit leaves some of the files in the staging directory.
    let files = Vec::from_iter(fs::read_dir(&dir).unwrap().map(Result::unwrap));
    let complete = dir.join("restoring/complete");
    fs::create_dir_all(&complete).unwrap();
    for file in &files[1..] {
        fs::rename(file.path(), complete.join(file.file_name())).unwrap();
    }
    let member = Member::start(crash(), &archive, QUICK);
    assert_eq!(member.list(), list);
    assert!(!dir.join("restoring").exists());
    member.stop();
}

#[test]
fn joining_member_or_member_with_partial_data_is_not_restored() {
    let ((archive, _), dir) = (archived_list(), tempfile::tempdir().unwrap());
    let check = |builder: Builder<List>| {
        let builder = builder.data_dir(dir.path());
        drop(
            archive
                .restore_if_empty(builder, |_, _, _| panic!("unexpected restore"))
                .unwrap(),
        );
    };
    check(alone().join(["other:1"]));
    check(alone().bootstrap(|bootstrap| bootstrap.wait_to_be_added = true));
    for leftover in ["state/file", "corrupt/file", "0000000001.log"] {
        let path = dir.path().join(leftover);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, "data").unwrap();
        check(alone());
        fs::remove_file(path).unwrap();
    }
}
