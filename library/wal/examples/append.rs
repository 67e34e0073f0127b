//! Measures the latency of durable appends of one 256-byte entry. Prints the median latency and,
//! for comparison, the median latency of a plain write and fsync of the same size to a preallocated
//! file.
//!
//! `cargo run --release -p littleraft-wal --example append -- DIR [COUNT]`

use std::error::Error;
use std::fs::OpenOptions;
use std::io::{Seek, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use littleraft_core::{Entry, EntryKind, HardState, Identity, LogId, ReplicaId, Write};
use littleraft_wal::{Options, RealDisk, Wal};

const PAYLOAD_BYTES: usize = 256;
const BATCH_BYTES: usize = 376;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let dir = PathBuf::from(arguments.next().ok_or("missing directory argument")?);
    let count: u64 = arguments.next().map_or(Ok(1000), |count| count.parse())?;
    let mut log = Log::open(&dir)?;
    let mut plain = PlainFile::open(&dir.join("bare"), count)?;
    let mut appends = Vec::new();
    let mut writes = Vec::new();
    for index in 1..=count {
        appends.push(timed(|| log.append(index))?);
        writes.push(timed(|| plain.append())?);
    }
    let append = median(appends);
    let write = median(writes);
    println!("append {append:?}, plain write and fsync {write:?}");
    Ok(())
}

struct Log(Wal);

impl Log {
    fn open(dir: &Path) -> Result<Self, Box<dyn Error>> {
        let identity = Identity { cluster: 1, replica: ReplicaId(1), directory_id: 1 };
        let (mut wal, recovered) =
            Wal::open(Arc::new(RealDisk), dir, Options::default(), &identity)?;
        if recovered.restored.last > 0 {
            return Err("the directory already contains a log".into());
        }
        wal.maintenance()?;
        Ok(Self(wal))
    }

    fn append(&mut self, index: u64) -> Result<(), Box<dyn Error>> {
        let payload = Bytes::from(vec![7; PAYLOAD_BYTES]);
        let entry = Entry {
            position: LogId::new(index, 1),
            proposal: 0,
            kind: EntryKind::Command,
            time: 0,
            checksum: crc32c::crc32c(&payload),
            payload,
        };
        let write = Write {
            id: index,
            hard_state: HardState {
                current_term: 1,
                voted_for: None,
                commit_index: index - 1,
                ..HardState::default()
            },
            base: None,
            entries: [entry].into(),
        };
        self.0.append(&[&write])?;
        Ok(())
    }
}

struct PlainFile(std::fs::File);

impl PlainFile {
    fn open(path: &Path, count: u64) -> Result<Self, Box<dyn Error>> {
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create_new(true).open(path)?;
        file.write_all(&vec![0; BATCH_BYTES * count as usize])?;
        file.rewind()?;
        file.sync_all()?;
        Ok(Self(file))
    }

    fn append(&mut self) -> Result<(), Box<dyn Error>> {
        self.0.write_all(&[7; BATCH_BYTES])?;
        self.0.sync_data()?;
        Ok(())
    }
}

fn timed(
    operation: impl FnOnce() -> Result<(), Box<dyn Error>>,
) -> Result<Duration, Box<dyn Error>> {
    let start = Instant::now();
    operation()?;
    Ok(start.elapsed())
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}
