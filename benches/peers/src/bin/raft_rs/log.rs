//! The log thread, which persists all queued writes with one sync.

use std::path::Path;
use std::sync::mpsc::{Receiver, Sender};
use std::thread;
use std::time::Duration;

use littleraft_peers::Outcome;
use raft::prelude::{Entry, HardState, Message};
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

use crate::Event;
use crate::network::Outbox;

/// The persistent part of a `Ready`.
pub struct Write {
    pub group: usize,
    pub number: u64,
    pub entries: Vec<Entry>,
    pub state: Option<HardState>,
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
    // Random commands cannot be compressed.
    let engine = Engine::open(Config {
        dir: dir.display().to_string(),
        batch_compression_threshold: ReadableSize(0),
        ..Config::default()
    })?;
    let mut batch = LogBatch::default();
    while let Ok(first) = queued.recv() {
        let mut numbers = Vec::new();
        for write in [first].into_iter().chain(queued.try_iter()).flatten() {
            let region = write.group as u64 + 1;
            batch.add_entries::<Entries>(region, &write.entries)?;
            if let Some(state) = &write.state {
                batch.put_message(region, b"state".to_vec(), state)?;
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
