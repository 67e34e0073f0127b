//! The timelines of different clusters never mix.

use std::path::Path;
use std::process::Command;

use little_raft_tools::restore::Restoration;

use super::*;
use crate::HistoryId;

fn histories(archive: &Archive) -> Vec<HistoryId> {
    archive
        .contents()
        .expect("listing should succeed")
        .0
        .iter()
        .map(|overview| overview.id)
        .collect()
}

fn newest_of(archive: &Archive, history: HistoryId) -> List {
    replay(&archive.clone().in_history(history), Moment::Newest).expect("replay should succeed")
}

#[test]
fn one_moment_is_restored_twice_and_all_three_groups_archive_on() {
    let ((_, archive), dir) = (archive(), tempfile::tempdir().expect("temp dir should be writable"));
    let old = Member::alone(&archive);
    let good = old.archive("good");
    old.archive("a mistake");
    let mut groups = vec![old];
    for name in ["one", "other"] {
        let (dir, past) = (
            dir.path().join(name),
            archive.replay(|| Ok(List::default()), Moment::At(good)),
        );
        let restored = past.expect("replay should succeed").restore(
            &dir,
            Restoration::new(1, [(1, "")], ""),
            &List::default(),
        );
        let member = Member::start(alone().data_dir(dir), &archive, QUICK).flushed();
        assert_eq!(
            restored.expect("restore should succeed").0,
            member.replica.status().cluster_id
        );
        member.archive(name);
        let commands: Vec<Bytes> = member.list().0.into_iter().map(|entry| entry.1).collect();
        assert_eq!(commands, ["good", name]);
        groups.push(member);
    }
    let now = groups[2].write("now");
    groups.iter().for_each(Member::flush);

    assert_eq!(histories(&archive).len(), 3);
    for (group, history) in groups.iter().zip(histories(&archive)) {
        assert_eq!(newest_of(&archive, history), group.list());
    }
    for moment in [Moment::At(now), Moment::Newest] {
        assert!(matches!(
            replay(&archive, moment),
            Err(ArchiveError::Ambiguous(..))
        ));
    }
}

#[test]
fn the_other_members_are_restored_by_the_history_of_the_first() {
    let ((_, archive), dir) = (archive(), tempfile::tempdir().expect("temp dir should be writable"));
    let old = Member::alone(&archive);
    let good = old.archive("good");
    old.archive("a mistake");
    let members = [(1, "1"), (2, "2")];
    let restore = |id: u64, token: &str, moment| {
        let member = Restoration::new(id, members, "").cluster_token(token);
        let past = archive.replay(|| Ok(List::default()), moment)?;
        past.restore(dir.path().join(id.to_string()), member, &List::default())
    };
    restore(1, "", Moment::Newest).expect("restore should succeed");
    std::fs::remove_dir_all(dir.path().join("1")).expect("directory should exist");
    let history = restore(1, "", Moment::At(good)).expect("restore should succeed");
    assert!(
        matches!(restore(2, "", Moment::At(good)), Err(ArchiveError::Opened(id, _)) if id == history)
    );
    assert!(matches!(
        restore(2, "other", Moment::BeginOf(history)),
        Err(ArchiveError::OtherMembers(_))
    ));
    assert_eq!(
        restore(2, "", Moment::BeginOf(history)).expect("restore should succeed"),
        history
    );

    let hub = MemoryCluster::new();
    let two = [1, 2].map(|id| {
        let builder = Replica::builder(id)
            .members(members)
            .cluster(hub.link(id))
            .options(|options| options.timeout = TIMEOUT);
        Member::start(
            builder.data_dir(dir.path().join(id.to_string())),
            &archive,
            QUICK,
        )
    });
    assert_eq!(
        two.each_ref().map(Member::list),
        [(); 2].map(|()| old.list().at(good))
    );
}

#[test]
fn revisions_go_on_above_those_of_all_histories_also_if_they_are_opened_at_once() {
    let (_, archive) = archive();
    let old = Member::alone(&archive);
    for command in ["one", "two", "three"] {
        old.archive(command);
    }
    let mut revisions = std::thread::scope(|scope| {
        let opening = [(); 8].map(|()| scope.spawn(|| archive.open_history(1, 100)));
        opening.map(|thread| thread.join().expect("thread should not panic").expect("timeline should be created").revision)
    });
    revisions.sort();
    assert_eq!(revisions, [103, 203, 303, 403, 503, 603, 703, 803]);
}

#[test]
fn a_wiped_group_with_the_same_cluster_id_opens_a_history_of_its_own() {
    let (_, archive) = archive();
    let old = Member::alone(&archive);
    old.archive("old");
    let (list, cluster, last) = (
        old.list(),
        old.replica.status().cluster_id,
        old.replica.status().last,
    );
    old.stop();
    // Its log is compacted, so it cannot show that this is a different cluster.
    let new = alone()
        .storage(MemoryStorage::new())
        .start(List::default)
        .expect("replica should start");
    until("the new cluster to overtake the old one", || {
        new.propose("new".into()).wait().is_ok() && new.status().applied > last
    });
    cut_log(&new);
    let new = Member::of(new, &archive, QUICK).flushed();

    assert_eq!(new.replica.status().cluster_id, cluster);
    let found: Vec<List> = histories(&archive)
        .into_iter()
        .map(|id| newest_of(&archive, id))
        .collect();
    assert_eq!(found, [list, new.list()]);
}

#[test]
fn two_copies_of_a_group_that_write_at_once_never_mix() {
    let ((store, archive), dir) = (archive(), tempfile::tempdir().expect("temp dir should be writable"));
    let dirs = ["one", "other"].map(|name| dir.path().join(name));
    let start = |dir: &Path| Member::start(alone().data_dir(dir), &archive, QUICK);
    let original = start(&dirs[0]).flushed();
    original.archive("common");
    original.stop();
    assert!(
        Command::new("cp")
            .arg("-a")
            .args(&dirs)
            .status()
            .expect("cp should run")
            .success()
    );

    // Both find the end of the timeline in their logs, and then try to write the same segment.
    store.fail(store::Fault::Slow);
    let copies = dirs.each_ref().map(|copy_dir| start(copy_dir));
    until("both to take over", || {
        copies
            .iter()
            .all(|copy| copy.archiver.status().last_snapshot.is_some())
    });
    store.fail(store::Fault::None);
    for round in 0..5 {
        copies[0].archive(&format!("one {round}"));
        copies[1].archive(&format!("other {round}"));
    }

    let found: Vec<List> = histories(&archive)
        .into_iter()
        .map(|id| newest_of(&archive, id))
        .collect();
    assert_eq!(found.len(), 2);
    assert!(
        copies.iter().all(|copy| found.contains(&copy.list())),
        "{found:?}"
    );
}
