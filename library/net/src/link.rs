//! The link to one peer for one class of messages: its connection, and the queue of frames.
//!
//! While the queue is empty, the sending threads write to the connection themselves. Each tries a write that does not
//! wait, under the lock that keeps the frames in order. When a frame does not fit, `queueing` is set: now only the
//! writer thread writes, and all frames queue until it has sent everything.
//!
//! Under TLS, a frame is encrypted just before it is written, by the same thread. The peer can decrypt only the whole
//! sequence. So an encrypted frame is never dropped: what doesn't fit is queued as it is, and goes out first.

use std::collections::VecDeque;
use std::net::TcpStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, Bytes};
use little_raft_core::ReplicaId;
use little_raft_core::message::Class;
use rustix::io::Errno;
use rustix::net::SendFlags;

use crate::tls::Session;
use crate::wake::Waker;

/// An encoded message in the queue.
#[derive(Debug)]
pub(crate) struct Frame {
    pub bytes: Bytes,
    /// Whether the frame belongs to a pipeline, which is dropped as a whole.
    pub pipelined: bool,
    /// Whether these bytes make sense only on the present connection: the rest of a frame, or an encrypted one.
    pub begun: bool,
}

/// A connection that this replica has dialed.
#[derive(Debug)]
pub(crate) struct Connection {
    pub stream: Arc<TcpStream>,
    /// The address that was dialed.
    pub address: String,
    /// Encrypts the frames, if the connection is under TLS.
    pub session: Option<Session>,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub peer: ReplicaId,
    pub class: Class,
    pub waker: Waker,
    max_queue_bytes: usize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The connection, from its handshake until it breaks.
    connection: Option<Connection>,
    /// Whether senders must queue their frames, because only the writer thread writes. Invariant: false only if there
    /// is a connection and the queue is empty.
    queueing: bool,
    queue: VecDeque<Frame>,
    queued_bytes: usize,
    signals: Signals,
}

/// The signals to the writer thread.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Signals {
    /// The thread must end.
    pub stop: bool,
    /// The address has changed, so the connection and any dial under way are useless.
    pub redial: bool,
    /// The connection broke.
    pub broken: bool,
    /// The peer is back, so the next dial need not wait.
    pub dial_now: bool,
    /// Frames were dropped, so the peer must be reported as unreachable.
    pub lost: bool,
    /// The size of a message that exceeded the limit. It must be reported.
    pub too_big: Option<usize>,
}

impl Link {
    pub(crate) fn new(
        peer: ReplicaId,
        class: Class,
        max_queue_bytes: usize,
    ) -> std::io::Result<Self> {
        Ok(Self {
            peer,
            class,
            waker: Waker::new()?,
            max_queue_bytes,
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

    /// Writes or queues a frame. Never waits. Returns the number of dropped frames.
    pub(crate) fn send(&self, mut frame: Frame) -> u64 {
        let mut state = self.state();
        if self.class == Class::Snapshot {
            // Pieces of snapshots are large, so only the writer thread writes them. It may be asleep.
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

    /// Queues a frame. At the limit it drops all queued appends and reports the peer (rule 12): a single append lost
    /// from the middle would cost the pipeline more.
    fn enqueue(&self, state: &mut State, frame: Frame) -> u64 {
        let mut dropped = 0;
        if !state.has_room(frame.bytes.len(), self.max_queue_bytes) {
            // A partly written frame must be completed, or the stream would end in the middle of a frame.
            dropped += state.discard(|it| it.pipelined && !it.begun);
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

    /// Ends the writer thread.
    pub(crate) fn stop(&self) {
        self.state().signals.stop = true;
        self.waker.wake();
    }

    /// Dials at once, because the peer has just dialed this replica.
    pub(crate) fn dial_now(&self) {
        let mut state = self.state();
        if state.connection.is_none() {
            state.signals.dial_now = true;
            self.waker.wake();
        }
    }

    /// Dials anew because the peer's recorded address is now this one. A connection to this address stays.
    pub(crate) fn redial_at(&self, address: &str) {
        let mut state = self.state();
        let is_there = |connection: &Connection| connection.address == address;
        if !state.connection.as_ref().is_some_and(is_there) {
            state.signals.redial = true;
            // Frames that are sent from now on are meant for the new address.
            (state.connection, state.queueing) = (None, true);
            self.waker.wake();
        }
    }

    // The methods below are for the writer thread.

    /// Clears the signals that ask for a new dial, because one begins.
    pub(crate) fn begins_to_dial(&self) {
        let mut state = self.state();
        state.signals.redial = false;
        state.signals.broken = false;
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.state().queue.is_empty()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state().signals.stop
    }

    /// Returns whether a dial under way has become useless.
    pub(crate) fn must_stop_dialing(&self) -> bool {
        let signals = self.state().signals;
        signals.stop || signals.redial
    }

    /// Whether the peer has just dialed this replica, or nobody needs this link any more.
    pub(crate) fn is_called(&self) -> bool {
        let signals = self.state().signals;
        signals.stop || signals.redial || signals.dial_now
    }

    /// Returns the signals, and clears those that are handled once.
    pub(crate) fn take_signals(&self) -> Signals {
        self.state().take_signals()
    }

    /// Moves queued frames into `batch`, up to a good size for one write. If the batch stays empty, the senders may
    /// write again.
    pub(crate) fn take(&self, batch: &mut VecDeque<Bytes>) -> Signals {
        const COUNT_MAX: usize = 64;
        const BYTES_MAX: usize = 256 << 10;
        let mut state = self.state();
        let state = &mut *state;
        let Some(connection) = &mut state.connection else {
            // The connection is broken or outdated. The queued frames are for the next one.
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
                Some(session) if !frame.begun => session.seal(&frame.bytes),
                _ => frame.bytes,
            });
        }
        state.queueing = !batch.is_empty();
        state.take_signals()
    }

    /// Stores a new connection. The senders may write to it after the next [`Link::take`].
    pub(crate) fn connected(&self, connection: Connection) {
        let mut state = self.state();
        state.signals.dial_now = false;
        state.connection = (!state.signals.redial).then_some(connection);
    }

    /// Removes the broken connection. Drops the queued appends, because those before them are lost. Drops a partly
    /// written frame, too. All other frames stay.
    pub(crate) fn disconnected(&self) -> u64 {
        let mut state = self.state();
        (state.connection, state.queueing) = (None, true);
        state.discard(|it| it.pipelined || it.begun)
    }

    /// Drops the queue because the peer can't be reached: the frames would be outdated by the time it can. Keeps the
    /// queue if the address has changed, because the new one was not tried yet.
    pub(crate) fn clear_queue(&self) -> u64 {
        let mut state = self.state();
        if state.signals.redial {
            return 0;
        }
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
            redial: signals.redial,
            broken: signals.broken,
            ..Signals::default()
        };
        signals
    }
}

/// Writes what fits of a frame. The rest stays in it.
fn write_now(connection: Option<&mut Connection>, frame: &mut Frame) -> Result<(), Errno> {
    let Connection {
        stream, session, ..
    } = connection.ok_or(Errno::NOTCONN)?;
    if let Some(session) = session {
        (frame.bytes, frame.begun) = (session.seal(&frame.bytes), true);
    }
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    match rustix::net::send(stream, &frame.bytes, flags) {
        Ok(0) | Err(Errno::WOULDBLOCK | Errno::INTR) => Ok(()),
        Ok(count) => {
            frame.begun = true;
            frame.bytes.advance(count);
            Ok(())
        }
        Err(errno) => Err(errno),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(bytes: usize, pipelined: bool) -> Frame {
        Frame {
            bytes: Bytes::from(vec![0; bytes]),
            pipelined,
            begun: false,
        }
    }

    /// The next connection would read the rest of a frame as the beginning of one.
    #[test]
    fn a_frame_cut_off_by_one_connection_is_not_completed_on_the_next() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let stream = TcpStream::connect(listener.local_addr().expect("it is bound"));
        let link = Link::new(ReplicaId(2), Class::Bulk, usize::MAX);
        let link = link.expect("a waker can be made");
        link.connected(Connection {
            stream: Arc::new(stream.expect("it listens")),
            address: String::new(),
            session: None,
        });
        link.take(&mut VecDeque::new());
        // This frame does not fit into a connection that nobody reads.
        assert_eq!(link.send(frame(64 << 20, false)), 0);
        assert_eq!(link.send(frame(100, false)), 0);
        assert_eq!(link.state().queue.len(), 2);
        assert_eq!(link.disconnected(), 1);
        let left: Vec<usize> = link.state().queue.iter().map(|it| it.bytes.len()).collect();
        assert_eq!(left, [100]);
    }

    /// One append lost from the middle of a pipeline makes all later ones useless. So none of them is sent.
    #[test]
    fn a_full_queue_drops_all_appends_and_keeps_the_rest() {
        let link = Link::new(ReplicaId(2), Class::Bulk, 1000);
        let link = link.expect("a waker can be made");
        assert_eq!(link.send(frame(400, true)), 0);
        assert_eq!(link.send(frame(100, false)), 0);
        assert_eq!(link.send(frame(400, true)), 0);
        assert_eq!(link.send(frame(400, true)), 3);
        assert!(link.state().signals.lost, "the peer is to be reported");
        let left: Vec<usize> = link.state().queue.iter().map(|it| it.bytes.len()).collect();
        assert_eq!(left, [100]);
        assert_eq!(link.send(frame(400, true)), 0, "there is room again");
    }
}
