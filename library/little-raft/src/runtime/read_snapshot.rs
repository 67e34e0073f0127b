//! Reads snapshot chunks on demand, for a follower or for a member that has lost its state
//! (`repair/fetch.rs`).
//!
//! Each recipient needs its own thread, because a state machine's snapshot can only be written
//! sequentially.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use little_raft_core::ReplicaId;
use little_raft_core::message::InstallSnapshot;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{
    ChunkReader, ChunkWriter, EngineInput, SnapshotRead, Source, SourceRequest,
};
use little_raft_node::random;

use super::Runtime;
use super::stop::lock;

/// The time after which a download is abandoned if its next chunk is not requested.
const DOWNLOAD_IDLE_MAX: Duration = Duration::from_secs(60);

/// The download of each member, or `None` while no engine is running. Dropping one ends its thread.
pub(super) type Downloads = Option<BTreeMap<ReplicaId, (ChunkReader, Receiver<SnapshotRead>)>>;

impl<M: RawStateMachine> Runtime<M> {
    /// Starts reading a snapshot for a follower.
    pub(super) fn read_snapshot(self: &Arc<Self>, to: ReplicaId, source: Source<M::Snapshot>) {
        let runtime = self.clone();
        let report = move |read| runtime.push(EngineInput::SnapshotRead(to, read));
        let reader = self.spawn_reader(to, source, Duration::MAX, report.clone());
        report(reader.map_or(SnapshotRead::Failed, SnapshotRead::Found));
    }

    /// Starts a download for a member, replacing any earlier one. Returns `None` if no snapshot is
    /// available within `time`.
    pub(crate) fn begin_download(
        self: &Arc<Self>,
        to: ReplicaId,
        index_min: u64,
        time: Duration,
    ) -> Option<()> {
        let request = SourceRequest {
            to,
            number: random(),
            index_min,
            except: None,
        };
        // The apply thread registers the download, so that it cannot outlive the state.
        let runtime = self.clone();
        let register = move |source| {
            let (sender, chunks) = channel();
            let report = move |read| drop(sender.send(read));
            let reader = runtime.spawn_reader(to, source, DOWNLOAD_IDLE_MAX, report)?;
            reader.read(0);
            lock(&runtime.downloads)
                .as_mut()?
                .insert(to, (reader, chunks));
            Some(())
        };
        let started = self.export(move |applier| Ok(applier.source(request).and_then(register)));
        started.wait_timeout(time).ok()?.ok()?
    }

    /// Returns the next chunk of a member's download, or `None` if it is not available within
    /// `time`.
    pub(crate) fn next_chunk(&self, to: ReplicaId, time: Duration) -> Option<InstallSnapshot> {
        let (reader, chunks) = lock(&self.downloads).as_mut()?.remove(&to)?;
        let SnapshotRead::Chunk(chunk) = chunks.recv_timeout(time).ok()? else {
            return None;
        };
        if !chunk.done {
            reader.read(chunk.offset + chunk.data.len() as u64);
            let mut downloads = lock(&self.downloads);
            downloads.as_mut()?.entry(to).or_insert((reader, chunks));
        }
        Some(*chunk)
    }

    /// Starts a thread that reports each requested chunk, until none is requested for `max_idle`.
    fn spawn_reader(
        self: &Arc<Self>,
        to: ReplicaId,
        source: Source<M::Snapshot>,
        max_idle: Duration,
        report: impl Fn(SnapshotRead) + Send + 'static,
    ) -> Option<ChunkReader> {
        let (label, (offsets, wanted)) = (source.label().clone(), channel());
        let started = self.spawn("raft-read-snapshot", move |runtime| {
            let wanted = || wanted.recv_timeout(max_idle).ok();
            if let Err(error) = runtime.read_chunks(source, wanted, &report) {
                runtime.warn(format!("cannot read a snapshot for replica {to}: {error}"));
                report(SnapshotRead::Failed);
            }
            Ok(())
        });
        started.ok().map(|()| ChunkReader { label, offsets })
    }

    /// Reads chunks until no more are requested. Requests are usually sequential, so the next chunk
    /// is read while the previous chunk is in transit. An out-of-order request restarts reading at
    /// the requested offset.
    fn read_chunks(
        &self,
        mut source: Source<M::Snapshot>,
        wanted: impl Fn() -> Option<u64>,
        report: impl Fn(SnapshotRead),
    ) -> io::Result<()> {
        let label = source.label().clone();
        let mut next = None;
        while let Some(begin) = next.or_else(&wanted) {
            next = Some(begin);
            let mut is_wanted = true;
            let on_chunk = |offset, data: Vec<u8>, done| {
                let now_wanted = next.take().or_else(&wanted);
                is_wanted = now_wanted == Some(offset);
                if !is_wanted {
                    next = now_wanted;
                    return Err(io::Error::other("chunk is no longer needed"));
                }
                report(SnapshotRead::Chunk(
                    label.chunk(offset, data.into(), done).into(),
                ));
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
