//! Collects the messages of all groups into frames.
//!
//! One task sends the frames. It waits for its turn like any Raft loop, so a frame has the messages
//! of all groups that were busy, and an idle host sends a message at once.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::task::{Poll, Waker};

use bytes::BytesMut;
use littleraft::transport::MessageClass;
use littleraft_core::Message;
use parking_lot::Mutex;

use super::frame;
use crate::departure::Notice;

/// The size above which a frame takes no further message.
pub(super) const FRAME_BYTES: usize = 64 << 10;
/// The initial capacity of a frame, which the allocator still serves from its thread's cache.
const FIRST_BYTES: usize = 1000;

/// The unsent frames for each address and class, in order.
pub(super) type Frames = BTreeMap<String, BTreeMap<MessageClass, Vec<BytesMut>>>;

#[derive(Default)]
pub(super) struct Outbox(Mutex<State>);

#[derive(Default)]
struct State {
    frames: Frames,
    /// The addresses that the groups have recently used, each with the id of its host, or zero.
    recipients: BTreeMap<String, u64>,
    sender: Option<Waker>,
    is_closed: bool,
}

impl Outbox {
    pub(super) fn push(&self, address: &str, group: u64, message: &Message) {
        let state = &mut *self.0.lock();
        let host = entry(&mut state.recipients, address);
        // A join request does not name its recipient.
        if message.to.replica.0 != 0 {
            *host = message.to.replica.0;
        }
        frame::append(state.open_frame(address, message.class()), group, message);
    }

    /// Unlike a message, a notice does not make this host watch its recipient.
    pub(super) fn push_notice(&self, address: &str, group: u64, notice: &Notice) {
        let state = &mut *self.0.lock();
        frame::append_notice(state.open_frame(address, MessageClass::Urgent), group, notice);
    }

    /// Waits for frames, and returns `false` once the outbox is closed.
    pub(super) async fn ready(&self) -> bool {
        poll_fn(|context| {
            let mut state = self.0.lock();
            if state.is_closed || !state.frames.is_empty() {
                return Poll::Ready(!state.is_closed);
            }
            state.sender = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    pub(super) fn take_frames(&self) -> Frames {
        mem::take(&mut self.0.lock().frames)
    }

    pub(super) fn take_recipients(&self) -> BTreeMap<String, u64> {
        mem::take(&mut self.0.lock().recipients)
    }

    pub(super) fn close(&self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        state.sender.take().into_iter().for_each(Waker::wake);
    }
}

impl State {
    /// Returns a frame that has room for a message, and wakes the sender.
    fn open_frame(&mut self, address: &str, class: MessageClass) -> &mut BytesMut {
        self.sender.take().into_iter().for_each(Waker::wake);
        let frames = entry(&mut self.frames, address).entry(class).or_default();
        if frames.last().is_none_or(|frame| frame.len() > FRAME_BYTES) {
            frames.push(BytesMut::with_capacity(FIRST_BYTES));
        }
        frames.last_mut().expect("frame should exist")
    }
}

/// Like `BTreeMap::entry`, but only allocates the key if it is new.
fn entry<'a, T: Default>(map: &'a mut BTreeMap<String, T>, key: &str) -> &'a mut T {
    if !map.contains_key(key) {
        map.insert(key.into(), T::default());
    }
    map.get_mut(key).expect("entry should exist")
}
