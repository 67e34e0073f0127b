//! Reads snapshot chunks for a follower, on demand.
//!
//! Each recipient needs its own thread, because a state machine's snapshot can only be written
//! sequentially.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use littleraft_core::MemberId;
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{ChunkReader, ChunkWriter, Corruption, EngineInput, SnapshotRead, Source};

use super::Runtime;

impl<M: RawStateMachine> Runtime<M> {
    /// Starts reading a snapshot for a follower.
    pub(super) fn read_snapshot(
        self: &Arc<Self>,
        to: MemberId,
        source: io::Result<Source<M::Snapshot>>,
    ) {
        match source.and_then(|source| self.spawn_reader(to, source)) {
            Ok(reader) => self.push(EngineInput::SnapshotRead(to, SnapshotRead::Found(reader))),
            Err(error) => self.snapshot_failed(to, &error),
        }
    }

    /// Starts a thread that reports each requested chunk, until the reader is dropped.
    fn spawn_reader(
        self: &Arc<Self>,
        to: MemberId,
        source: Source<M::Snapshot>,
    ) -> io::Result<ChunkReader> {
        let (label, (offsets, requests)) = (source.label().clone(), channel());
        self.spawn("raft-read-snapshot", move |runtime| {
            if let Err(error) = runtime.read_chunks(to, source, &requests) {
                runtime.snapshot_failed(to, &error);
            }
            Ok(())
        })?;
        Ok(ChunkReader { label, offsets })
    }

    fn snapshot_failed(&self, to: MemberId, error: &io::Error) {
        self.warn(format!(
            "cannot read a snapshot for replica {}: {error}",
            to.replica
        ));
        self.push(EngineInput::SnapshotRead(to, SnapshotRead::Failed));
        if let Some(corruption) = Corruption::of_snapshot(error) {
            self.push(EngineInput::Unreadable(corruption));
        }
    }

    /// Reads chunks until no more are requested. Requests are usually sequential, so the next chunk
    /// is read while the previous chunk is in transit. An out-of-order request restarts reading at
    /// the requested offset.
    fn read_chunks(
        &self,
        to: MemberId,
        mut source: Source<M::Snapshot>,
        requests: &Receiver<u64>,
    ) -> io::Result<()> {
        let label = source.label().clone();
        let mut next = None;
        while let Some(begin) = next.or_else(|| requests.recv().ok()) {
            next = Some(begin);
            let mut is_wanted = true;
            let on_chunk = |offset, data: Vec<u8>, done| {
                let now_wanted = next.take().or_else(|| requests.recv().ok());
                is_wanted = now_wanted == Some(offset);
                if !is_wanted {
                    next = now_wanted;
                    return Err(io::Error::other("chunk is no longer needed"));
                }
                let chunk = SnapshotRead::Chunk(label.chunk(offset, data.into(), done).into());
                self.push(EngineInput::SnapshotRead(to, chunk));
                Ok(())
            };
            let mut writer = ChunkWriter::new(begin, self.settings.chunk_bytes, on_chunk);
            let written = source.write_from(begin, &mut self.cancellation.wrap(&mut writer));
            let written = written.and_then(|()| writer.finish());
            if self.cancellation.is_cancelled() || (!is_wanted && next.is_none()) {
                break;
            }
            if is_wanted {
                written?;
            }
        }
        Ok(())
    }
}
