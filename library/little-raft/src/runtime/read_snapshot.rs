//! Reads snapshot chunks for a follower on demand.
//!
//! Each follower needs its own thread, because a state machine's snapshot can only be written
//! sequentially.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use little_raft_core::ReplicaId;

use super::Runtime;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{ChunkReader, ChunkWriter, EngineInput, SnapshotRead, Source};

impl<M: RawStateMachine> Runtime<M> {
    /// Starts reading a snapshot for a follower.
    pub(super) fn read_snapshot(self: &Arc<Self>, to: ReplicaId, source: Source<M::Snapshot>) {
        let (offsets, wanted) = channel();
        let label = source.label().clone();
        let started = self.spawn("raft-read-snapshot", move |runtime| {
            if let Err(error) = runtime.read_chunks(to, source, &wanted) {
                let text = format!("cannot read a snapshot for replica {to}: {error}");
                runtime.observer.warn(text);
                runtime.has_read(to, SnapshotRead::Failed);
            }
            Ok(())
        });
        self.has_read(
            to,
            match started {
                Ok(()) => SnapshotRead::Found(ChunkReader { label, offsets }),
                Err(_) => SnapshotRead::Failed,
            },
        );
    }

    pub(super) fn has_read(&self, to: ReplicaId, reading: SnapshotRead) {
        self.inbox.push(EngineInput::SnapshotRead(to, reading));
    }

    /// Reads chunks until no more are requested. Requests are usually sequential, so the next chunk
    /// is read while the previous chunk is in transit. An out-of-order request restarts reading at
    /// the requested offset.
    fn read_chunks(
        &self,
        to: ReplicaId,
        mut source: Source<M::Snapshot>,
        wanted: &Receiver<u64>,
    ) -> io::Result<()> {
        let label = source.label().clone();
        let mut next = None;
        while let Some(begin) = next.or_else(|| wanted.recv().ok()) {
            next = Some(begin);
            let mut is_wanted = true;
            let on_chunk = |offset, data: Vec<u8>, done| {
                let now_wanted = next.take().or_else(|| wanted.recv().ok());
                is_wanted = now_wanted == Some(offset);
                if !is_wanted {
                    next = now_wanted;
                    return Err(io::Error::other("chunk is no longer needed"));
                }
                let chunk = label.chunk(offset, data.into(), done);
                self.has_read(to, SnapshotRead::Chunk(chunk.into()));
                Ok(())
            };
            let mut writer = ChunkWriter::new(begin, self.settings.chunk_bytes, on_chunk);
            let written = source.write_from(begin, &mut self.cancellation.wrap(&mut writer));
            let written = written.and_then(|()| writer.finish());
            if self.cancellation.is_cancelled() {
                break;
            }
            if is_wanted {
                written?;
            }
        }
        Ok(())
    }
}
