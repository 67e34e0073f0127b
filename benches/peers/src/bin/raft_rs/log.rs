//! The log thread, which persists all queued writes with one sync.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::thread;
use std::time::Duration;

use littleraft_peers::Outcome;
use raft::prelude::{Entry, HardState, Message};
use raft_engine::{Command, Config, Engine, LogBatch, MessageExt, ReadableSize};

use crate::network::Outbox;
use crate::{Event, spawn};

const PURGE_INTERVAL: Duration = Duration::from_millis(200);

/// The persistent part of a `Ready`.
pub struct Write {
    pub group: usize,
    pub number: u64,
    pub entries: Vec<Entry>,
    pub state: Option<HardState>,
    /// The first index that is still needed, if that has changed.
    pub compact_to: Option<u64>,
    /// The messages that may only be sent after the sync.
    pub replies: Vec<Message>,
}

struct Entries;

impl MessageExt for Entries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

pub fn write(
    dir: &Path,
    sync_delay: Duration,
    queued: Receiver<Vec<Write>>,
    events: Sender<Event>,
    mut outbox: Outbox,
) -> Outcome {
    let engine = Arc::new(Engine::open(Config {
        dir: dir.display().to_string(),
        // Random commands cannot be compressed.
        batch_compression_threshold: ReadableSize(0),
        // By default, it would only recycle its files after 10 GB.
        target_file_size: ReadableSize::mb(64),
        purge_threshold: ReadableSize::mb(192),
        ..Config::default()
    })?);
    let purged = engine.clone();
    spawn(move || {
        loop {
            thread::sleep(PURGE_INTERVAL);
            purged.purge_expired_files()?;
        }
    });
    let mut batch = LogBatch::default();
    while let Ok(first) = queued.recv() {
        let mut numbers = Vec::new();
        for write in [first].into_iter().chain(queued.try_iter()).flatten() {
            let region = write.group as u64 + 1;
            batch.add_entries::<Entries>(region, &write.entries)?;
            if let Some(state) = &write.state {
                batch.put_message(region, b"state".to_vec(), state)?;
            }
            if let Some(index) = write.compact_to {
                batch.add_command(region, Command::Compact { index });
            }
            outbox.push(write.group, write.replies)?;
            numbers.push((write.group, write.number));
        }
        if !batch.is_empty() {
            thread::sleep(sync_delay);
            engine.write(&mut batch, true)?;
        }
        outbox.flush();
        events.send(Event::Persisted(numbers))?;
    }
    Ok(())
}
