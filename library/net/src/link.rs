//! The connection and frame queue for one address and one message class.
//!
//! While the queue is empty, sending threads write directly to the connection, using non-blocking
//! writes under the lock that keeps frames in order. When a frame does not fit, `queueing` is set.
//! All frames are then queued, and only the writer thread writes until it has drained the queue.
//!
//! With TLS, the thread that writes a frame encrypts it immediately beforehand. The peer can only
//! decrypt a sequence without gaps, so an encrypted frame is never dropped: its unwritten part is
//! queued in encrypted form and sent first.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, Bytes};
use littleraft_core::message::MessageClass;

use crate::stream::Stream;
use crate::tls::Session;
use crate::wake::Waker;

/// An encoded message in the queue.
#[derive(Debug)]
pub(crate) struct Frame {
    pub bytes: Bytes,
    /// Whether the frame is part of a pipeline, whose frames are dropped together.
    pub pipelined: bool,
    /// Whether the bytes are valid only on the current connection, because the frame is partially
    /// written or encrypted.
    pub is_connection_bound: bool,
}

/// An outgoing connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub stream: Arc<Stream>,
    /// The session that encrypts frames, if TLS is enabled.
    pub session: Option<Session>,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub address: String,
    pub class: MessageClass,
    pub waker: Waker,
    /// Whether the writer thread has been started.
    pub has_writer: AtomicBool,
    max_queue_bytes: usize,
    /// The highest term of any message.
    term: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The connection, from the end of its handshake until it breaks.
    connection: Option<Connection>,
    /// Whether senders must queue their frames for the writer thread. Invariant: `false` only if
    /// there is a connection and the queue is empty.
    queueing: bool,
    queue: VecDeque<Frame>,
    queued_bytes: usize,
    signals: Signals,
}

/// Signals to the writer thread.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Signals {
    /// The thread must exit.
    pub stop: bool,
    /// The connection broke.
    pub broken: bool,
    /// The peer is reachable again, so the next dial should skip the backoff.
    pub dial_now: bool,
    /// Frames were dropped, so the peer must be reported as unreachable.
    pub lost: bool,
    /// The size of an oversized message that must be reported.
    pub too_big: Option<usize>,
}

impl Link {
    pub(crate) fn new(
        address: &str,
        class: MessageClass,
        max_queue_bytes: usize,
    ) -> io::Result<Self> {
        Ok(Self {
            address: address.into(),
            class,
            waker: Waker::new()?,
            has_writer: AtomicBool::new(false),
            max_queue_bytes,
            term: AtomicU64::new(0),
            state: Mutex::new(State {
                connection: None,
                queueing: true,
                queue: VecDeque::new(),
                queued_bytes: 0,
                signals: Signals::default(),
            }),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops the queued appends of earlier terms, which would delay a new leader on a slow link.
    /// Returns their number.
    pub(crate) fn enter_term(&self, term: u64) -> u64 {
        if self.term.fetch_max(term, Ordering::Relaxed) >= term {
            return 0;
        }
        self.state()
            .discard(|it| it.pipelined && !it.is_connection_bound)
    }

    /// Writes or queues a frame without blocking. Returns the number of dropped frames.
    pub(crate) fn send(&self, mut frame: Frame) -> u64 {
        let mut state = self.state();
        if self.class == MessageClass::Snapshot {
            // Snapshot chunks are large, so they are always left to the writer thread, which may
            // need to be woken.
            if !state.queueing || state.queue.is_empty() {
                state.queueing = true;
                self.waker.wake();
            }
        } else if !state.queueing {
            match write_now(state.connection.as_mut(), &mut frame) {
                Ok(()) if frame.bytes.is_empty() => return 0,
                Ok(()) => {}
                Err(_) => {
                    state.connection = None;
                    state.signals.broken = true;
                }
            }
            state.queueing = true;
            self.waker.wake();
        }
        self.enqueue(&mut state, frame)
    }

    /// Queues a frame. If the queue is full, drops all queued appends and reports the peer as
    /// unreachable, because losing a single append from the middle of the pipeline would be more
    /// expensive.
    fn enqueue(&self, state: &mut State, frame: Frame) -> u64 {
        let mut dropped = 0;
        if !state.has_room(frame.bytes.len(), self.max_queue_bytes) {
            // Keep a partially written frame, because dropping it would truncate it on the stream.
            dropped += state.discard(|it| it.pipelined && !it.is_connection_bound);
            state.report_loss(&self.waker);
            if frame.pipelined || !state.has_room(frame.bytes.len(), self.max_queue_bytes) {
                return dropped + 1;
            }
        }
        state.queued_bytes += frame.bytes.len();
        state.queue.push_back(frame);
        dropped
    }

    /// Reports that a message exceeded the size limit.
    pub(crate) fn report_too_big(&self, bytes: usize) {
        let mut state = self.state();
        state.signals.too_big = Some(bytes);
        state.report_loss(&self.waker);
    }

    /// Signals the writer thread to exit.
    pub(crate) fn stop(&self) {
        self.state().signals.stop = true;
        self.waker.wake();
    }

    /// Skips the backoff, for example because the peer may just have started.
    pub(crate) fn dial_now(&self) {
        let mut state = self.state();
        if state.connection.is_none() {
            state.signals.dial_now = true;
            self.waker.wake();
        }
    }

    // The methods below are for the writer thread.

    pub(crate) fn is_idle(&self) -> bool {
        self.state().queue.is_empty()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state().signals.stop
    }

    /// Returns the signals and clears the one-shot ones.
    pub(crate) fn take_signals(&self) -> Signals {
        self.state().take_signals()
    }

    /// Moves queued frames into `batch`, up to a suitable size for one write. If the batch remains
    /// empty, senders may write directly again.
    pub(crate) fn take(&self, batch: &mut VecDeque<Bytes>) -> Signals {
        const COUNT_MAX: usize = 64;
        const BYTES_MAX: usize = 256 << 10;
        let mut state = self.state();
        let state = &mut *state;
        let Some(connection) = &mut state.connection else {
            // The connection is broken, so keep the queued frames for the next one.
            return state.take_signals();
        };
        let mut bytes: usize = batch.iter().map(Bytes::len).sum();
        while batch.is_empty() || (batch.len() < COUNT_MAX && bytes < BYTES_MAX) {
            let Some(frame) = state.queue.pop_front() else {
                break;
            };
            state.queued_bytes -= frame.bytes.len();
            bytes += frame.bytes.len();
            batch.push_back(match &mut connection.session {
                Some(session) if !frame.is_connection_bound => session.seal(&frame.bytes),
                _ => frame.bytes,
            });
        }
        state.queueing = !batch.is_empty();
        state.take_signals()
    }

    /// Stores a new connection. Senders may write to it after the next [`Link::take`].
    pub(crate) fn connected(&self, connection: Connection) {
        let mut state = self.state();
        (state.signals.dial_now, state.signals.broken) = (false, false);
        state.connection = Some(connection);
    }

    /// Removes the broken connection. Drops any partially written frame, and the queued appends
    /// because their predecessors are lost. All other frames are kept.
    pub(crate) fn disconnected(&self) -> u64 {
        let mut state = self.state();
        (state.connection, state.queueing) = (None, true);
        state.discard(|it| it.pipelined || it.is_connection_bound)
    }

    /// Clears the queue of an unreachable peer, because the frames would be stale by the time it is
    /// reachable.
    pub(crate) fn clear_queue(&self) -> u64 {
        let mut state = self.state();
        state.queued_bytes = 0;
        std::mem::take(&mut state.queue).len() as u64
    }
}

impl State {
    fn has_room(&self, bytes: usize, limit: usize) -> bool {
        self.queue.is_empty() || self.queued_bytes + bytes <= limit
    }

    fn discard(&mut self, is_lost: impl Fn(&Frame) -> bool) -> u64 {
        let before = self.queue.len();
        self.queue.retain(|frame| !is_lost(frame));
        self.queued_bytes = self.queue.iter().map(|frame| frame.bytes.len()).sum();
        (before - self.queue.len()) as u64
    }

    fn report_loss(&mut self, waker: &Waker) {
        if !self.signals.lost {
            self.signals.lost = true;
            waker.wake();
        }
    }

    fn take_signals(&mut self) -> Signals {
        let signals = self.signals;
        self.signals = Signals {
            stop: signals.stop,
            broken: signals.broken,
            ..Signals::default()
        };
        signals
    }
}

/// Writes as much of `frame` as possible, leaving the remainder in it.
fn write_now(connection: Option<&mut Connection>, frame: &mut Frame) -> io::Result<()> {
    let Connection {
        stream, session, ..
    } = connection.ok_or(ErrorKind::NotConnected)?;
    if let Some(session) = session {
        (frame.bytes, frame.is_connection_bound) = (session.seal(&frame.bytes), true);
    }
    let count = stream.try_write(&[IoSlice::new(&frame.bytes)])?;
    frame.is_connection_bound |= count > 0;
    frame.bytes.advance(count);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(bytes: usize, pipelined: bool) -> Frame {
        Frame {
            bytes: Bytes::from(vec![0; bytes]),
            pipelined,
            is_connection_bound: false,
        }
    }

    /// The next connection would misinterpret the remainder as the start of a frame.
    #[test]
    fn partial_frame_is_dropped_on_disconnect() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap());
        let link = Link::new("peer", MessageClass::Bulk, usize::MAX);
        let link = link.unwrap();
        link.connected(Connection {
            stream: Arc::new(stream.and_then(Stream::new).unwrap()),
            session: None,
        });
        link.take(&mut VecDeque::new());
        // This frame exceeds the socket buffers, and the other side never reads.
        assert_eq!(link.send(frame(64 << 20, false)), 0);
        assert_eq!(link.send(frame(100, false)), 0);
        assert_eq!(link.state().queue.len(), 2);
        assert_eq!(link.disconnected(), 1);
        let left: Vec<usize> = link.state().queue.iter().map(|it| it.bytes.len()).collect();
        assert_eq!(left, [100]);
    }

    #[test]
    fn new_term_drops_queued_appends() {
        let link = Link::new("peer", MessageClass::Bulk, 1000).unwrap();
        link.enter_term(1);
        link.send(frame(400, true));
        link.send(frame(100, false));
        assert_eq!([1, 2].map(|term| link.enter_term(term)), [0, 1]);
    }

    /// Losing one append from the middle of a pipeline makes all later ones useless, so none is
    /// sent.
    #[test]
    fn full_queue_drops_only_appends() {
        let link = Link::new("peer", MessageClass::Bulk, 1000);
        let link = link.unwrap();
        assert_eq!(link.send(frame(400, true)), 0);
        assert_eq!(link.send(frame(100, false)), 0);
        assert_eq!(link.send(frame(400, true)), 0);
        assert_eq!(link.send(frame(400, true)), 3);
        assert!(link.state().signals.lost, "loss should be reported");
        let left: Vec<usize> = link.state().queue.iter().map(|it| it.bytes.len()).collect();
        assert_eq!(left, [100]);
        assert_eq!(link.send(frame(400, true)), 0, "queue should have room");
    }
}
