//! Corrupts the journal of a crashed process, or one of its logs, and replays it.

#![no_main]

use std::future::ready;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use arbitrary::Arbitrary;
use libfuzzer_sys::fuzz_target;
use littleraft_core::{Entry, EntryKind, HardState, Identity, LogId, ReplicaId, Write};
use littleraft_fuzz::files::{corrupt_log_file, edit_file, total_bytes};
use littleraft_fuzz::{Corruption, with_allocation_limit};
use littleraft_wal::{Error, Journal, MarkedLog, MemoryDisk, Options, StoredJournal, Wal};

const JOURNAL: &str = "/journal";
const LOGS: [&str; 2] = ["/first", "/second"];
const IDENTITY: Identity = Identity { cluster: 0xc1, replica: ReplicaId(2), directory_id: 7 };
const TRIM_BYTES: usize = 2 << 10;
const STEPS_MAX: usize = 24;
const MAX_AMPLIFICATION: usize = 32;
const SLACK_BYTES: usize = 4 << 20;

#[derive(Arbitrary, Debug)]
struct Scenario {
    fault: Fault,
    steps: Vec<Step>,
}

#[derive(Arbitrary, Debug)]
enum Step {
    Append { to_second: bool, length: u8 },
    Trim,
}

#[derive(Arbitrary, Debug)]
enum Fault {
    /// Corrupts a file of the journal, or else of the first log.
    Corrupt { in_journal: bool, file: u8, corruption: Corruption },
    /// Adds an entry to the journal, with valid checksums. Its copy is for the first log.
    Forge { segment: u8, offset: u64, length: u32, rest: Vec<u8> },
}

fuzz_target!(|scenario: Scenario| run(&scenario));

fn run(scenario: &Scenario) {
    let disk = Arc::new(MemoryDisk::new());
    let acknowledged = write_logs(&disk, &scenario.steps);
    inject(&disk, &scenario.fault);
    // The end of a log's own segment may have no checkpoint, and a forged checksum hides anything.
    let must_be_complete = matches!(
        &scenario.fault,
        Fault::Corrupt { in_journal: true, corruption, .. } if !corruption.forges_checksums
    );

    let bytes: usize =
        LOGS.iter().chain([&JOURNAL]).map(|dir| total_bytes(&disk, dir.as_ref())).sum();
    with_allocation_limit(MAX_AMPLIFICATION * bytes + SLACK_BYTES, || {
        let journal = StoredJournal::read(disk.clone(), JOURNAL.as_ref());
        for (dir, acknowledged) in LOGS.into_iter().zip(acknowledged) {
            if let (Ok(Some(journal)), Ok(Some(log))) =
                (&journal, MarkedLog::open(&*disk, dir.as_ref()))
            {
                log.replay(journal).expect("write should succeed");
            }
            if let Ok((_, last)) = open(&disk, dir) {
                assert!(
                    !must_be_complete || last == acknowledged,
                    "{dir} ends at {last}, not at {acknowledged}"
                );
            }
        }
    });
}

fn open(disk: &Arc<MemoryDisk>, dir: &str) -> Result<(Wal, u64), Error> {
    let options = Options { segment_bytes: 2 << 10, ..Options::default() };
    let (wal, log) = Wal::open(disk.clone(), Path::new(dir), options, &IDENTITY)?;
    Ok((wal, log.restored.last))
}

/// Returns the last index of each log. The journal has recorded its end.
fn write_logs(disk: &Arc<MemoryDisk>, steps: &[Step]) -> [u64; 2] {
    let journal = Journal::create(disk.clone(), JOURNAL.as_ref(), 1, TRIM_BYTES);
    let journal = journal.expect("write should succeed");
    let mut logs = LOGS.map(|dir| open(disk, dir).expect("write should succeed"));
    for (wal, _) in &mut logs {
        wal.join_journal(journal.clone()).expect("write should succeed");
    }
    for step in steps.iter().take(STEPS_MAX) {
        match *step {
            Step::Append { to_second, length } => {
                let (wal, last) = &mut logs[usize::from(to_second)];
                *last += 1;
                append(wal, &journal, &write(*last, vec![1; length.into()]));
            }
            Step::Trim => journal.trim().expect("write should succeed"),
        }
    }
    // The manifest's older slot takes over if the newer one is corrupt, so both get the end.
    for _ in 0..2 {
        journal.append().and_then(|()| journal.maintain()).expect("write should succeed");
    }
    journal.close();
    logs.map(|(_, last)| last)
}

fn append(wal: &mut Wal, journal: &Journal, write: &Write) {
    let writes = [write];
    let mut append = pin!(wal.append_shared(&writes, ready(())));
    while append.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
        journal.append().expect("write should succeed");
    }
}

fn write(index: u64, payload: Vec<u8>) -> Write {
    let (position, checksum) = (LogId::new(index, 1), crc32c::crc32c(&payload));
    let kind = EntryKind::Command;
    let entry = Entry { position, proposal: 0, kind, time: 0, checksum, payload: payload.into() };
    Write { id: 0, hard_state: HardState::default(), base: None, entries: [entry].into() }
}

fn inject(disk: &Arc<MemoryDisk>, fault: &Fault) {
    match fault {
        Fault::Corrupt { in_journal, file, corruption } => {
            let dir = if *in_journal { JOURNAL } else { LOGS[0] };
            edit_file(disk, dir.as_ref(), *file, |path, bytes| {
                corrupt_log_file(path, bytes, corruption)
            });
        }
        Fault::Forge { segment, offset, length, rest } => {
            let numbers = [1, u64::from(*segment), *offset].map(u64::to_le_bytes);
            let copy = [numbers.as_flattened(), &length.to_le_bytes(), rest].concat();
            let (mut wal, last) = open(disk, JOURNAL).expect("journal should be a log");
            wal.append(&[&write(last + 1, copy)]).expect("write should succeed");
        }
    }
}
