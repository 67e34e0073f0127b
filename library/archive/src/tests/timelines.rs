//! The timelines of different clusters never mix.

use std::fs;
use std::path::Path;

use littleraft_test_support::copy_dir;
use littleraft_tools::restore::Restoration;

use super::*;
use crate::TimelineId;

fn timelines(archive: &Archive) -> Vec<TimelineId> {
    archive
        .contents()
        .expect("listing should succeed")
        .0
        .iter()
        .map(|timeline| timeline.id)
        .collect()
}

fn newest_of(archive: &Archive, timeline: TimelineId) -> List {
    replay(
        &archive.clone().in_timeline(timeline),
        RecoveryTarget::Newest,
    )
    .expect("replay should succeed")
}

fn newest_of_each(archive: &Archive) -> Vec<List> {
    let ids = timelines(archive).into_iter();
    ids.map(|id| newest_of(archive, id)).collect()
}

#[test]
fn two_restores_of_same_time_get_separate_timelines() {
    let (_, archive) = new_archive();
    let dir = tempfile::tempdir().expect("temp dir should be writable");
    let old = Member::alone(&archive);
    let good = old.write_and_flush("good");
    old.write_and_flush("a mistake");
    let mut clusters = vec![old];
    for name in ["one", "other"] {
        let dir = dir.path().join(name);
        let past = archive.replay(|| Ok(List::default()), RecoveryTarget::At(good));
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
        member.write_and_flush(name);
        let commands: Vec<Bytes> = member.list().0.into_iter().map(|entry| entry.1).collect();
        assert_eq!(commands, ["good", name]);
        clusters.push(member);
    }
    let now = clusters[2].write("now");
    clusters.iter().for_each(Member::flush);

    assert_eq!(timelines(&archive).len(), 3);
    for (cluster, timeline) in clusters.iter().zip(timelines(&archive)) {
        assert_eq!(newest_of(&archive, timeline), cluster.list());
    }
    for target in [RecoveryTarget::At(now), RecoveryTarget::Newest] {
        assert!(matches!(
            replay(&archive, target),
            Err(ArchiveError::Ambiguous(..))
        ));
    }
}

#[test]
fn other_members_restore_from_first_members_timeline() {
    let (_, archive) = new_archive();
    let dir = tempfile::tempdir().expect("temp dir should be writable");
    let old = Member::alone(&archive);
    let good = old.write_and_flush("good");
    old.write_and_flush("a mistake");
    let members = [(1, "1"), (2, "2")];
    let restore = |id: u64, token: &str, target| {
        let member = Restoration::new(id, members, "").cluster_token(token);
        let past = archive.replay(|| Ok(List::default()), target)?;
        past.restore(dir.path().join(id.to_string()), member, &List::default())
    };
    restore(1, "", RecoveryTarget::Newest).expect("restore should succeed");
    fs::remove_dir_all(dir.path().join("1")).expect("directory should exist");
    let timeline = restore(1, "", RecoveryTarget::At(good)).expect("restore should succeed");
    let repeated = restore(2, "", RecoveryTarget::At(good));
    assert!(matches!(repeated, Err(ArchiveError::AlreadyRestored(id, _)) if id == timeline));
    assert!(matches!(
        restore(2, "other", RecoveryTarget::BeginOf(timeline)),
        Err(ArchiveError::MembersMismatch(_))
    ));
    assert_eq!(
        restore(2, "", RecoveryTarget::BeginOf(timeline)).expect("restore should succeed"),
        timeline
    );

    let hub = MemoryCluster::new();
    let builders = [1, 2].map(|id| {
        let builder = Replica::builder(id)
            .members(members)
            .cluster(hub.link(id))
            .config(config());
        builder.data_dir(dir.path().join(id.to_string()))
    });
    let two = Member::start_all(builders, &archive, QUICK);
    for member in &two {
        assert_eq!(member.list(), old.list().at(good));
    }
}

#[test]
fn concurrently_created_timelines_get_increasing_revisions() {
    let (_, archive) = new_archive();
    let old = Member::alone(&archive);
    for command in ["one", "two", "three"] {
        old.write_and_flush(command);
    }
    let mut revisions = std::thread::scope(|scope| {
        let threads: [_; 8] =
            std::array::from_fn(|_| scope.spawn(|| archive.create_timeline(1, 100)));
        threads.map(|thread| {
            thread
                .join()
                .expect("thread should not panic")
                .expect("timeline should be created")
                .revision
        })
    });
    revisions.sort();
    assert_eq!(revisions, [103, 203, 303, 403, 503, 603, 703, 803]);
}

#[test]
fn second_restore_with_the_same_cluster_id_gets_new_timeline() {
    let (_, source) = new_archive();
    let (_, archive) = new_archive();
    Member::alone(&source).stop();
    let dir = tempfile::tempdir().expect("temp dir should be writable");
    // A restore from a read-only archive derives the cluster id from the state.
    let [old, new] = ["old", "new"].map(|name| {
        let source = source.clone().read_only();
        let dir = dir.path().join(name);
        let past = source.replay(|| Ok(List::default()), RecoveryTarget::Newest);
        let member = Restoration::new(1, [(1, "")], "");
        let restored = past.and_then(|past| past.restore(&dir, member, &List::default()));
        restored.expect("restore should succeed");
        alone().data_dir(dir)
    });
    let old = Member::start(old, &archive, QUICK).flushed();
    old.write_and_flush("old");
    let list = old.list();
    let cluster = old.replica.status().cluster_id;
    let last = old.replica.status().last_index;
    old.stop();
    // The new cluster's log is compacted, so comparing log entries cannot reveal that it is a
    // different cluster.
    let new = new.start(List::default).expect("replica should start");
    until("the new cluster to overtake the old one", || {
        new.propose("new".into()).wait().is_ok() && new.status().applied > last
    });
    compact_log(&new);
    let new = Member::start_archiver(new, &archive, QUICK).flushed();

    assert_eq!(new.replica.status().cluster_id, cluster);
    let found = newest_of_each(&archive);
    assert_eq!(found, [list, new.list()]);
}

#[test]
fn concurrent_copies_of_cluster_get_separate_timelines() {
    let (store, archive) = new_archive();
    let dir = tempfile::tempdir().expect("temp dir should be writable");
    let dirs = ["one", "other"].map(|name| dir.path().join(name));
    let start = |dir: &Path| Member::start(alone().data_dir(dir), &archive, QUICK);
    let original = start(&dirs[0]).flushed();
    original.write_and_flush("common");
    original.stop();
    copy_dir(&dirs[0], &dirs[1]);

    // Both copies of the replica find the timeline's last entry in their logs, and then try to
    // write the same segment.
    store.fail(store::Fault::BlockWrites);
    let copies = dirs.each_ref().map(|dir| start(dir));
    until("both to take over", || {
        copies
            .iter()
            .all(|copy| copy.archiver.status().last_snapshot.is_some())
    });
    store.clear_fault();
    for round in 0..5 {
        copies[0].write_and_flush(&format!("one {round}"));
        copies[1].write_and_flush(&format!("other {round}"));
    }

    let found = newest_of_each(&archive);
    assert_eq!(found.len(), 2);
    assert!(
        copies.iter().all(|copy| found.contains(&copy.list())),
        "{found:?}"
    );
}
