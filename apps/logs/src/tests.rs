//! Unit tests of the log store.

use std::ops::Range;

use crate::line::{Batch, Labels, Record, Time};
use crate::logs::{HOUR, Logs, Retention, StoreSize};

const RETENTION: Retention = Retention {
    age: 100 * HOUR,
    bytes: 1 << 20,
};

fn labels(app: &str) -> Labels {
    Labels::from_iter([("app".to_owned(), app.to_owned())])
}

fn batch(key: Option<u8>, app: &str, lines: &[(Time, &str)]) -> Batch {
    let lines = lines.iter().map(|(time, text)| Record {
        time: *time,
        text: text.to_string(),
        metadata: Labels::default(),
    });
    Batch {
        idempotency_key: key.map(|key| [key; 16]),
        deduplicate: false,
        streams: vec![(labels(app), lines.collect())],
    }
}

fn read(logs: &Logs, times: Range<Time>, is_backward: bool, limit: usize) -> Vec<String> {
    let is_not_web = |labels: &Labels| labels.get("app") != Some("web");
    let lines = logs.select(times, is_backward, limit, is_not_web, |_| true, &|| false);
    let lines = lines.expect("in-memory read should succeed");
    lines.iter().map(|line| line.record.text.clone()).collect()
}

fn texts(logs: &Logs) -> Vec<String> {
    read(logs, 0..Time::MAX, false, 100)
}

#[test]
fn retried_batch_is_stored_once() {
    let mut logs = Logs::default();
    let first = batch(Some(1), "mail", &[(5, "a"), (5, "b")]);
    assert_eq!(logs.push(0, first.clone(), RETENTION).len(), 2);
    assert_eq!(logs.push(HOUR - 1, first.clone(), RETENTION).len(), 0);
    assert_eq!(texts(&logs), ["a", "b"]);
    // After an hour, a batch with the same idempotency key is no longer treated as a duplicate.
    assert_eq!(logs.push(HOUR, first, RETENTION).len(), 2);
    let without_key = batch(None, "mail", &[(7, "c")]);
    logs.push(HOUR, without_key.clone(), RETENTION);
    logs.push(HOUR, without_key, RETENTION);
    assert_eq!(texts(&logs), ["a", "b", "a", "b", "c", "c"]);
}

#[test]
fn line_repeated_in_another_batch_is_stored_once() {
    let mut logs = Logs::default();
    let mut added = |mut batch: Batch| {
        batch.deduplicate = true;
        logs.push(0, batch, RETENTION).len()
    };
    assert_eq!(added(batch(None, "mail", &[(5, "a"), (5, "a")])), 2);
    assert_eq!(added(batch(None, "mail", &[(5, "a"), (5, "b")])), 1);
    assert_eq!(added(batch(None, "mail", &[(5, "b"), (6, "a")])), 1);
    assert_eq!(added(batch(None, "db", &[(5, "a")])), 1);
    let mut traced = batch(None, "mail", &[(5, "a")]);
    traced.streams[0].1[0].metadata = Labels::from_iter([("id".to_owned(), "7".to_owned())]);
    assert_eq!([added(traced.clone()), added(traced)], [1, 0]);
}

#[test]
fn lines_are_ordered_by_timestamp_then_arrival() {
    // With this limit, each batch becomes a chunk.
    let small = Retention {
        bytes: 2_000,
        ..RETENTION
    };
    for retention in [RETENTION, small] {
        let mut logs = Logs::default();
        logs.push(
            0,
            batch(None, "mail", &[(7, "late"), (5, "one")]),
            retention,
        );
        logs.push(0, batch(None, "web", &[(5, "other")]), retention);
        logs.push(0, batch(None, "db", &[(5, "two"), (9, "last")]), retention);
        assert_eq!(
            logs.chunks().count(),
            if retention == RETENTION { 0 } else { 3 }
        );
        assert_eq!(texts(&logs), ["one", "two", "late", "last"]);
        assert_eq!(read(&logs, 0..9, true, 9), ["late", "two", "one"]);
        assert_eq!(read(&logs, 0..10, true, 2), ["last", "late"]);
        assert_eq!(read(&logs, 0..10, false, 2), ["one", "two"]);
        assert_eq!(read(&logs, 5..7, false, 9), ["one", "two"]);
        assert_eq!(read(&logs, 0..10, false, 0), [""; 0]);
        let start = 7;
        let end = 5;
        assert_eq!(read(&logs, start..end, false, 9), [""; 0]);
    }
}

#[test]
fn retention_removes_lines_by_age_and_size() {
    let mut logs = Logs::default();
    let retention = Retention {
        age: 16 * HOUR,
        ..RETENTION
    };
    logs.push(0, batch(None, "old", &[(0, "a")]), retention);
    // The first line is an hour old, so both lines become a chunk.
    logs.push(HOUR, batch(None, "old", &[(HOUR, "b")]), retention);
    assert_eq!((logs.chunks().count(), texts(&logs).len()), (1, 2));
    logs.push(
        17 * HOUR,
        batch(None, "new", &[(17 * HOUR, "c")]),
        retention,
    );
    logs.push(
        18 * HOUR,
        batch(None, "new", &[(18 * HOUR, "d")]),
        retention,
    );
    // Cluster time removes no lines.
    logs.remove_expired(17 * HOUR, retention.age);
    assert_eq!(texts(&logs), ["a", "b", "c", "d"]);
    logs.remove_expired(18 * HOUR, retention.age);
    assert_eq!(texts(&logs), ["c", "d"]);
    assert_eq!(logs.labels().collect::<Vec<_>>(), [&labels("new")]);

    let StoreSize { lines, bytes } = logs.size();
    assert_eq!(lines, 2);
    let retention = Retention { bytes, ..retention };
    logs.push(18 * HOUR, batch(None, "db", &[(18 * HOUR, "e")]), retention);
    assert_eq!(texts(&logs), ["e"]);
    assert_eq!(logs.labels().collect::<Vec<_>>(), [&labels("db")]);
    // The size limit never removes the last chunk.
    logs.push(
        18 * HOUR,
        batch(None, "db", &[(18 * HOUR, "f")]),
        Retention {
            bytes: 0,
            ..retention
        },
    );
    assert_eq!(texts(&logs), ["f"]);
}

#[test]
fn metadata_counts_toward_size_and_creates_no_stream() {
    let mut logs = Logs::default();
    for number in 0..20_000 {
        let id = format!("{number:032x}");
        let mut batch = batch(None, "mail", &[(number, "x")]);
        batch.streams[0].1[0].metadata = Labels::from_iter([("trace_id".to_owned(), id)]);
        logs.push(0, batch, RETENTION);
    }
    let StoreSize { lines, bytes } = logs.size();
    assert_eq!(logs.labels().count(), 1);
    assert!(bytes <= RETENTION.bytes && lines < 5_000, "{lines} lines");
}
