use std::fs;
use std::io::{self, ErrorKind};
use std::time::{Duration, UNIX_EPOCH};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use littleraft::Context;
use littleraft::config::Config;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot};
use littleraft_test_support::seeds;
use littleraft_testing::{App, Test, TestCluster};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::segment;
use crate::store::{Batch, Command, Log, Rejection};

const BATCHES: u64 = 30;

fn app() -> App<Log> {
    App::with(|builder, _| {
        // By default, a test syncs after each commit, so that a power cut would lose none.
        let mut config = Config::default();
        config.retained_entries = Some(10);
        builder.config(config).start_durable(open_after_power_cut)
    })
}

/// A crash on the real disk loses nothing, so this destroys the records after the manifest's end.
fn open_after_power_cut(dir: &std::path::Path) -> io::Result<Log> {
    let end = Log::open(dir)?.end();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if let Some(start) = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok()) {
            let mut bytes = fs::read(&path)?;
            bytes.iter_mut().skip(end.saturating_sub(start) as usize).for_each(|byte| *byte = 0);
            fs::write(path, bytes)?;
        }
    }
    Log::open(dir)
}

fn append(producer: &str, sequence: u64, lines: &str) -> Command {
    Command::Append(Batch { producer: producer.into(), sequence, lines: lines.into() })
}

/// Applies and commits a command.
fn execute(log: &mut Log, command: Command) -> Result<u64, Rejection> {
    let response = log.apply(command, &Context::new(1, UNIX_EPOCH)).unwrap();
    log.commit(LogId::new(1, 1), &LibraryState::default()).unwrap();
    response
}

fn records(log: &Log) -> Vec<String> {
    let mut records = Vec::new();
    let mut offset = 0;
    while offset < log.end() {
        match log.read(offset).unwrap() {
            Ok(page) => {
                records.extend(page.records);
                offset = page.next;
            }
            Err(Rejection::Removed { first }) => offset = first,
            Err(rejection) => panic!("{rejection}"),
        }
    }
    records
}

fn dump(log: &Log) -> String {
    let mut bytes = Vec::new();
    log.snapshot().unwrap().write_to(&mut bytes).unwrap();
    String::from_utf8(bytes).unwrap()
}

impl PartialEq for Log {
    fn eq(&self, other: &Self) -> bool {
        dump(self) == dump(other)
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        dump(self).fmt(formatter)
    }
}

/// Sends each batch until it has succeeded twice, as if the first response had been lost.
async fn produce(cluster: &TestCluster<Log>, name: &str) -> Vec<String> {
    let mut sent = Vec::new();
    for sequence in 1..=BATCHES {
        let batch = [1, 2].map(|line| format!("{name} {sequence}.{line}"));
        let mut offsets = Vec::new();
        while offsets.len() < 2 {
            let path = Path((name.into(), sequence));
            match crate::append(State(cluster.any().await), path, batch.join("\n")).await {
                Ok(offset) => offsets.push(offset.0),
                Err(error) => assert_eq!(error.0, StatusCode::SERVICE_UNAVAILABLE, "{error:?}"),
            }
            sleep(Duration::from_millis(cluster.random(600))).await;
        }
        assert_eq!(offsets[0], offsets[1]);
        sent.extend(batch);
    }
    sent
}

/// Follows the log through random replicas, until it has read `count` records.
async fn consume(cluster: &TestCluster<Log>, count: u64) -> Vec<String> {
    let mut records = Vec::new();
    let mut offset = 0;
    while (records.len() as u64) < count {
        match crate::follow(State(cluster.any().await), Path(offset)).await {
            Ok(page) => {
                offset = page.next;
                records.extend(page.0.records);
            }
            Err(error) => assert_eq!(error.0, StatusCode::SERVICE_UNAVAILABLE, "{error:?}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
    records
}

#[tokio::test(start_paused = true)]
async fn batches_are_stored_once_and_in_order_under_random_faults() {
    let test = Test::new(app()).seeds(seeds(3));
    test.run(async |cluster| {
        // This retains all records, in several segments.
        let retention = cluster.replica(1).propose(Command::SetRetention(4_000));
        retention.await.unwrap().unwrap();
        cluster.inject_faults();
        let (a, b, read) = tokio::join!(
            biased;
            produce(&cluster, "a"),
            produce(&cluster, "b"),
            consume(&cluster, 4 * BATCHES),
        );
        assert_eq!(cluster.assert_agreement(records).await, read);
        cluster.assert_agreement(dump).await;
        assert_eq!(read.into_iter().partition(|record| record.starts_with('a')), (a, b));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn reader_waits_for_the_next_record() {
    let test = Test::new(app());
    test.run(async |cluster| {
        let start = Instant::now();
        let write = async {
            sleep(Duration::from_secs(3)).await;
            cluster.replica(1).propose(append("a", 1, "late")).await
        };
        let read = crate::follow(State(cluster.replica(2)), Path(0));
        let (page, _) = tokio::join!(biased; read, write);
        assert_eq!(page.unwrap().records, ["late"]);
        assert!(start.elapsed() < Duration::from_secs(4));
    })
    .await;
}

#[test]
fn log_passes_the_conformance_check() {
    let commands = [
        append("a", 1, "one\ntwo"),
        append("a", 1, "one\ntwo"),
        Command::SetRetention(20),
        append("b", 1, "three"),
        append("a", 3, "a gap"),
        append("a", 2, "four"),
    ];
    let dir = TempDir::new().unwrap();
    littleraft_testing::durable_state_machine(dir.path(), Log::open, commands).unwrap();
}

#[test]
fn invalid_batches_change_nothing() {
    let dir = TempDir::new().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    execute(&mut log, append("a", 1, "one")).unwrap();
    execute(&mut log, append("a", 2, "two")).unwrap();
    let before = dump(&log);
    for (command, rejection) in [
        (append("a", 1, "one"), Rejection::Sequence { expected: 3 }),
        (append("a", 2, "other"), Rejection::Sequence { expected: 3 }),
        (append("a", 4, "four"), Rejection::Sequence { expected: 3 }),
        (append("b", 0, "zero"), Rejection::Sequence { expected: 1 }),
        (append("a", 3, ""), Rejection::Empty),
        (append(&"b".repeat(101), 1, "one"), Rejection::LongName),
    ] {
        assert_eq!(execute(&mut log, command), Err(rejection));
    }
    assert_eq!(dump(&log), before);
}

#[test]
fn producers_are_limited() {
    let dir = TempDir::new().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    let context = Context::new(1, UNIX_EPOCH);
    let mut apply = |command| log.apply(command, &context).unwrap();
    for producer in 0..1_000 {
        apply(append(&producer.to_string(), 1, "x")).unwrap();
    }
    assert_eq!(apply(append("new", 1, "x")), Err(Rejection::TooManyProducers));
    apply(append("0", 2, "x")).unwrap();
}

#[test]
fn offset_must_start_a_record() {
    let dir = TempDir::new().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    execute(&mut log, append("a", 1, "one")).unwrap();
    let second = execute(&mut log, append("a", 2, "two")).unwrap();
    assert_eq!(log.read(second).unwrap().unwrap().records, ["two"]);
    let end = log.end();
    for offset in [1, second - 1, second + 1, end + 1, u64::MAX] {
        assert_eq!(log.read(offset).unwrap(), Err(Rejection::InvalidOffset { end }));
    }
}

#[test]
fn retention_deletes_files_but_not_a_snapshot() {
    let dir = TempDir::new().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    execute(&mut log, Command::SetRetention(1)).unwrap();
    execute(&mut log, append("a", 1, "old")).unwrap();
    let mut snapshot = log.snapshot().unwrap();
    let expected = dump(&log);

    let first = execute(&mut log, append("a", 2, "new")).unwrap();
    assert_eq!(log.read(0).unwrap(), Err(Rejection::Removed { first }));
    assert_eq!(records(&log), ["new"]);
    let mut written = Vec::new();
    snapshot.write_to(&mut written).unwrap();
    assert_eq!(written, expected.as_bytes());
    // Windows may defer the removal of a file until it is closed.
    drop(snapshot);
    assert!(!segment::path(dir.path(), 0).exists());
}

#[cfg(target_os = "linux")]
#[test]
fn full_disk_postpones_a_sync() {
    let dir = TempDir::new().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    execute(&mut log, append("a", 1, "one")).unwrap();
    let temporary = dir.path().join("manifest.tmp");
    std::os::unix::fs::symlink("/dev/full", &temporary).unwrap();
    log.sync().unwrap();
    assert_eq!(log.last_persisted(), None);

    fs::remove_file(temporary).unwrap();
    log.sync().unwrap();
    assert_eq!(log.last_persisted().unwrap().0, LogId::new(1, 1));
    assert_eq!(records(&Log::open(dir.path()).unwrap()), ["one"]);
}

#[test]
fn corruption_is_neither_read_nor_sent() {
    let dir = TempDir::new().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    execute(&mut log, append("a", 1, "one")).unwrap();
    log.sync().unwrap();
    let path = segment::path(dir.path(), 0);
    let intact = fs::read_to_string(&path).unwrap();

    fs::write(&path, intact.replace("one", "One")).unwrap();
    assert_eq!(log.read(0).unwrap_err().kind(), ErrorKind::InvalidData);
    let sent = log.snapshot().unwrap().write_to(&mut Vec::new());
    assert_eq!(sent.unwrap_err().kind(), ErrorKind::InvalidData);

    fs::write(&path, &intact[1..]).unwrap();
    assert_eq!(Log::open(dir.path()).unwrap_err().kind(), ErrorKind::InvalidData);
}

#[test]
fn digest_depends_on_the_records_and_survives_a_restart() {
    let digests = ["a\n", "b\n"].map(|lines| {
        let dir = TempDir::new().unwrap();
        let mut log = Log::open(dir.path()).unwrap();
        execute(&mut log, append("producer", 1, lines)).unwrap();
        log.sync().unwrap();
        assert_eq!(Log::open(dir.path()).unwrap().digest(), log.digest());
        log.digest().unwrap()
    });
    assert_ne!(digests[0], digests[1]);
}
