//! The log thread, which persists all queued writes with one sync.

use std::path::Path;
use std::sync::mpsc::{Receiver, Sender};

use littleraft_peers::Outcome;
use raft::prelude::{Entry, HardState, Message};
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

use crate::Event;
use crate::network::Outbox;

const GROUP: u64 = 1;

/// The persistent part of a `Ready`.
pub struct Write {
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
    queued: Receiver<Write>,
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
        let mut number = 0;
        for write in [first].into_iter().chain(queued.try_iter()) {
            batch.add_entries::<Entries>(GROUP, &write.entries)?;
            if let Some(state) = &write.state {
                batch.put_message(GROUP, b"state".to_vec(), state)?;
            }
            outbox.push(write.replies)?;
            number = write.number;
        }
        if !batch.is_empty() {
            engine.write(&mut batch, true)?;
        }
        outbox.flush();
        events.send(Event::Persisted(number))?;
    }
    Ok(())
}
