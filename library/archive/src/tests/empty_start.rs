//! Tests of the restore on an empty start. The server and the apps test it with real processes.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use little_raft::cluster::{self, ReplicaId};

use super::simulated::*;
use super::store::Fault;
use super::*;
use crate::empty_start::agreement::{Obstacle, Participant};

fn participants<const N: usize>(archive: &Archive) -> [Participant<'_>; N] {
    let members = Vec::from_iter((1..=N as u64).map(|id| cluster::Member::voter(id, "")));
    std::array::from_fn(|at| Participant::new(archive, members[at].id, &members, ""))
}

/// Returns the timeline of a three-member cluster that stopped long ago.
fn stopped() -> Simulated {
    let mut log = Simulated::new(MINUTE);
    log.run(MINUTE);
    log
}

fn unclaimed(participant: &mut Participant<'_>) -> Vec<ReplicaId> {
    match participant.poll() {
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
        let archive = all[at].poll().unwrap().unwrap();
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
    let agreed = three.poll().unwrap().unwrap();
    log.run(MINUTE);
    assert!(Simulated::branch(&agreed, &three.restoration).is_err());
    assert_eq!(unclaimed(&mut three).len(), 2);
    three.withdraw();
    assert_eq!(unclaimed(&mut one).len(), 2);
}

#[test]
fn member_waits_while_other_members_may_have_data() {
    let mut log = stopped();
    let [mut sole] = participants(&log.archive);
    assert!(matches!(sole.poll(), Err(Obstacle::MoreMembers(3))));
    log.archive.wall = || system_time(START + MINUTE + 19 * SECOND);
    let [mut one, _, _] = participants(&log.archive);
    assert!(matches!(one.poll(), Err(Obstacle::Active(_))));
}

#[test]
fn unreachable_or_ambiguous_archive_is_not_treated_as_empty() {
    let (store, archive) = archive();
    let [mut sole] = participants(&archive);
    assert!(matches!(sole.poll(), Ok(None)));
    for fault in [Fault::Offline, Fault::WrongCredentials, Fault::NoBucket] {
        store.fail(fault);
        assert!(matches!(sole.poll(), Err(Obstacle::Archive(_))));
    }
    store.fail(Fault::None);
    Member::alone(&archive).stop();
    Member::alone(&archive).stop();
    assert!(matches!(sole.poll(), Err(Obstacle::Ambiguous(_))));
}

fn archived_list() -> (Archive, List) {
    let (_, archive) = archive();
    let member = Member::alone(&archive);
    member.archive("kept");
    let list = member.list();
    member.stop();
    (archive, list)
}

fn restore(archive: &Archive, dir: &Path, before_commit: fn()) -> Builder<List> {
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
