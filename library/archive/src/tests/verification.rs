//! Tests that missing and corrupt objects are reported.

use super::simulated::*;
use super::*;
use crate::bucket::MergePolicy;

/// Returns a timeline with a gap, merged and original segments, and two snapshots.
fn timeline() -> Simulated {
    let mut log = Simulated::new(MINUTE);
    log.run(7 * MINUTE);
    log.gap();
    log.run(7 * MINUTE);
    log.merge().unwrap();
    log
}

#[test]
fn every_corrupt_object_is_reported() {
    let log = timeline();
    // The first segment has no entries, and no restore reads it.
    for name in log
        .objects("")
        .iter()
        .filter(|name| !name.ends_with("begin"))
    {
        log.archive.verify().unwrap();
        let content = log.archive.bucket.get(name).unwrap();
        log.corrupt(name);
        let error = log.archive.verify().expect_err(name).to_string();
        assert!(error.contains(name), "{name}: {error}");
        log.archive.bucket.put(name, &content).unwrap();
    }
}

#[test]
fn every_missing_segment_and_part_is_reported() {
    let log = timeline();
    let mut names = ["/parts/", "/merged/", "/log/2"]
        .map(|dir| log.objects(dir))
        .concat();
    // Nothing refers to the last segment.
    names.pop();
    for name in names {
        let content = log.archive.bucket.get(&name).unwrap();
        log.archive.bucket.delete([name.clone()]).unwrap();
        let error = log.archive.verify().expect_err(&name);
        assert!(
            matches!(&error, ArchiveError::Verification(all) if all.len() == 1),
            "{error}"
        );
        log.archive.bucket.put(&name, &content).unwrap();
    }
}

#[test]
fn writer_reports_a_missing_object_and_takes_a_snapshot() {
    for dir in ["/log/2", "/parts/"] {
        let (_, mut archive) = new_archive();
        archive.bucket.merge_policy = MergePolicy {
            window: SECOND / 10,
            delay: HOUR,
        };
        let member = Member::alone(&archive);
        member.write_and_flush("write");
        let corruption = || member.archiver.status().corruption;
        assert_eq!(corruption(), None);
        let name = objects_with(&archive, dir).remove(0);
        let content = archive.bucket.get(&name).unwrap();
        archive.bucket.delete([name.clone()]).unwrap();
        until("a report", || {
            corruption().is_some_and(|text| text.contains("missing"))
        });
        until("a new snapshot", || {
            replay(&archive, RecoveryTarget::Newest).is_ok_and(|list| list == member.list())
        });
        archive.bucket.put(&name, &content).unwrap();
        until("the report to end", || corruption().is_none());
    }
}
