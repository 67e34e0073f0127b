//! Serves snapshot chunks to a stopped member that has lost its state (`repair/fetch.rs`). Any
//! replica except a witness can serve them.

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use little_raft_core::ReplicaId;
use little_raft_core::message::InstallSnapshot;

use super::Runtime;
use super::stop::lock;
use crate::cancel::Cancellation;
use crate::random::random;
use little_raft_engine::raw::{RawStateMachine, Snapshot};
use little_raft_engine::{ApplyWork, ChunkWriter, Source, SourceRequest};

/// The time after which a download is abandoned if its next chunk is not requested.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A request for the next chunk, represented by the channel on which the chunk is returned.
type ChunkRequest = Sender<InstallSnapshot>;

/// The active download of each member, or `None` while no engine is running.
#[derive(Default)]
pub(super) struct Downloads(Mutex<Option<BTreeMap<ReplicaId, Sender<ChunkRequest>>>>);

impl Downloads {
    pub(super) fn open(&self) {
        *lock(&self.0) = Some(BTreeMap::new());
    }

    /// Ends all downloads, so that their threads exit.
    pub(super) fn close(&self) {
        *lock(&self.0) = None;
    }
}

impl<M: RawStateMachine> Runtime<M> {
    /// Starts a download for a member, replacing any earlier one. Returns `None` if no snapshot is
    /// available within `time`.
    pub(crate) fn begin_download(
        self: &Arc<Self>,
        to: ReplicaId,
        index_min: u64,
        time: Duration,
    ) -> Option<()> {
        // Register first, so that a repair ends the download instead of serving the old state.
        let (requests, wanted) = channel();
        lock(&self.downloads.0).as_mut()?.insert(to, requests);
        let request = SourceRequest {
            to,
            number: random(),
            index_min,
            except: None,
        };
        let (found, source) = channel();
        self.apply.offer(ApplyWork::Fetch(request, found), 0).ok()?;
        let source = source.recv_timeout(time).ok()?;

        // Hold the lock, so that the thread cannot start after the others have been joined.
        let downloads = lock(&self.downloads.0);
        downloads.as_ref()?;
        let started = self.spawn("raft-download", move |runtime| {
            match read_chunks(
                source,
                runtime.settings.chunk_bytes,
                &wanted,
                &runtime.cancellation,
            ) {
                Err(error) if error.kind() != io::ErrorKind::ConnectionAborted => {
                    let text = format!("cannot read a snapshot for replica {to}: {error}");
                    runtime.observer.warn(text);
                }
                _ => {}
            }
            Ok(())
        });
        started.ok()
    }

    /// Returns the next chunk of a member's download, or `None` if it is not available within
    /// `time`.
    pub(crate) fn next_chunk(&self, to: ReplicaId, time: Duration) -> Option<InstallSnapshot> {
        let (wanted, chunk) = channel();
        let requests = lock(&self.downloads.0).as_ref()?.get(&to)?.clone();
        requests.send(wanted).ok()?;
        drop(requests);
        chunk.recv_timeout(time).ok()
    }
}

/// Reads a snapshot in chunks, prefetching each chunk while the previous chunk is in transit.
fn read_chunks<V: Snapshot>(
    mut source: Source<V>,
    chunk_bytes: usize,
    wanted: &Receiver<ChunkRequest>,
    cancellation: &Cancellation,
) -> io::Result<()> {
    let label = source.label().clone();
    let on_chunk = |offset, data: Vec<u8>, done| {
        let answer = wanted.recv_timeout(IDLE_MAX).ok();
        let sent = answer.and_then(|reply| reply.send(label.chunk(offset, data.into(), done)).ok());
        sent.ok_or(io::ErrorKind::ConnectionAborted.into())
    };
    let mut writer = ChunkWriter::new(0, chunk_bytes, on_chunk);
    source.write_from(0, &mut cancellation.wrap(&mut writer))?;
    writer.finish()
}
