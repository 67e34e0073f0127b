//! On real threads, a snapshot is streamed with bounded memory.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_channel::mpsc;
use littleraft_core::LogId;
use littleraft_core::message::Content;
use parking_lot::Mutex;

use super::receive::{chunk, intact_stream};
use crate::raw::{Snapshot, Stager};
use crate::runtime::host::threads::{RealHost, block_on};
use crate::tests::fixture::{SECOND, WorkerEnv, heartbeat, snapshot_at};
use crate::workers::read_snapshot::OutgoingSnapshot;
use crate::workers::store_snapshot::SnapshotReceiver;

const CHUNKS: usize = 200;
const CHUNK_BYTES: usize = 100;

fn on_threads() -> WorkerEnv {
    let mut env = WorkerEnv::new();
    env.workers.host = Arc::new(RealHost);
    env
}

fn wait<F: Future>(future: F) -> F::Output {
    let host: &dyn crate::runtime::host::Host = &RealHost;
    block_on(host.timeout(60 * SECOND, future)).expect("worker should make progress")
}

/// Waits until all workers have ended.
fn join(mut env: WorkerEnv) {
    drop(env.workers);
    while wait(env.reports.ready()) {
        env.reports.take_all();
    }
}

/// Counts the chunks that it has written.
struct CountingView(Arc<AtomicUsize>);

impl Snapshot for CountingView {
    fn write_to(&mut self, out: &mut dyn io::Write) -> io::Result<()> {
        for number in 0..CHUNKS {
            out.write_all(&[number as u8; CHUNK_BYTES])?;
            self.0.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    }
}

fn source(env: &WorkerEnv) -> (OutgoingSnapshot, Arc<AtomicUsize>) {
    let written = Arc::new(AtomicUsize::new(0));
    let view = CountingView(written.clone());
    (
        OutgoingSnapshot::from_view(view, snapshot_at(9, 1), 1, CHUNK_BYTES, &env.workers)
            .unwrap()
            .0,
        written,
    )
}

fn check_chunk(source: &mut OutgoingSnapshot, number: usize) {
    let offset = (number * CHUNK_BYTES) as u64;
    source.release_before(offset);
    let chunk = wait(source.chunk_at(offset)).unwrap();
    assert_eq!(chunk.data[..], [number as u8; CHUNK_BYTES]);
    assert_eq!(chunk.done, number == CHUNKS - 1);
}

#[test]
fn chunks_are_contiguous_and_only_the_last_is_marked() {
    let env = on_threads();
    for bytes in [0, 1, 9, 10, 11, 35] {
        let view: Vec<u8> = (0..bytes).collect();
        let mut source =
            OutgoingSnapshot::from_view(view.clone(), snapshot_at(9, 1), 1, 10, &env.workers)
                .unwrap()
                .0;
        let mut received = Vec::new();
        for remaining in (0..bytes.div_ceil(10).max(1)).rev() {
            let chunk = wait(source.chunk_at(received.len() as u64)).unwrap();
            assert_eq!(chunk.done, remaining == 0);
            received.extend(chunk.data);
        }
        assert_eq!(received, view);
    }
}

#[test]
fn view_is_written_at_most_two_chunks_ahead() {
    let env = on_threads();
    let (mut source, written) = source(&env);
    for count in 1..=CHUNKS {
        check_chunk(&mut source, count - 1);
        assert!(written.load(Ordering::SeqCst) <= count + 2);
    }
}

#[test]
fn blocked_view_restarts_at_another_offset_and_ends_with_its_source() {
    let env = on_threads();
    let (mut source, _) = source(&env);
    for number in [0, 1, 50, 3, CHUNKS - 1, 7] {
        check_chunk(&mut source, number);
    }
    drop(source);
    join(env);
}

/// Reads nothing while its buffer is locked.
#[derive(Default)]
struct BufferStager(Mutex<Vec<u8>>);

impl Stager for BufferStager {
    fn stage(&self, _: LogId, snapshot: &mut dyn io::Read) -> io::Result<Vec<u8>> {
        snapshot.read_to_end(&mut self.0.lock())?;
        Ok(Vec::new())
    }
}

/// Starts a receiver, and queues the first `count` chunks of a snapshot of `state`.
fn receive(env: &WorkerEnv, stager: Arc<BufferStager>, state: &str, count: usize) {
    let stream = intact_stream(state);
    let (mut sender, chunks) = mpsc::channel(count);
    for start in (0..stream.len()).step_by(CHUNK_BYTES).take(count) {
        let chunk =
            chunk(Content::Streamed(1), &stream, start..stream.len().min(start + CHUNK_BYTES));
        sender.try_send((heartbeat().from, chunk.into())).unwrap();
    }
    let receiver = SnapshotReceiver {
        files: env.storage.files.clone(),
        stager: Some(stager),
        workers: env.workers.clone(),
    };
    receiver.spawn(chunks);
}

#[test]
fn blocked_stager_delays_the_replies() {
    let mut env = on_threads();
    let stager = Arc::new(BufferStager::default());
    let state = "x".repeat(CHUNKS * CHUNK_BYTES);
    let lock = stager.0.lock();
    receive(&env, stager.clone(), &state, 2 * CHUNKS);
    wait(env.reports.ready());
    let mut replies = 0;
    while block_on(env.workers.host.timeout(SECOND / 10, env.reports.ready())).is_some() {
        replies += env.reports.take_all().len();
    }
    assert!(replies < 40, "{replies} chunks were acknowledged");
    drop(lock);
    let files = env.storage.files.clone();
    join(env);
    assert!(*stager.0.lock() == state.as_bytes());
    files.verify(LogId::new(5, 1)).unwrap();
}

#[test]
fn abandoned_transfer_ends_its_stager() {
    let env = on_threads();
    receive(&env, Arc::default(), &"x".repeat(CHUNKS * CHUNK_BYTES), 3);
    let files = env.storage.files.clone();
    join(env);
    assert!(files.open(LogId::new(5, 1)).is_err());
}
