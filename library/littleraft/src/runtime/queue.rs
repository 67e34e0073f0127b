//! A multi-producer queue whose single consumer takes all pending items at once.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The maximum number of items for which an empty queue keeps memory allocated.
const RETAINED_CAPACITY_MAX: usize = 1024;

/// The limits on external items, beyond which they are rejected.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) max_count: usize,
    pub(super) max_bytes: usize,
}

/// An item that was rejected, with the reason.
#[derive(Debug, PartialEq)]
pub(super) enum Rejected<T> {
    Full(T),
    Closed(T),
}

pub(super) struct Queue<T> {
    state: Mutex<State<T>>,
    filled: Condvar,
    limits: Limits,
}

struct State<T> {
    items: VecDeque<T>,
    /// The number of queued external items. Their total size is in `bytes`.
    count: usize,
    bytes: usize,
    /// Selects the items that wake the consumer, or `None` if the consumer is awake.
    wakes_for: Option<fn(&T) -> bool>,
    is_closed: bool,
}

impl<T> Queue<T> {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            state: Mutex::new(State {
                items: VecDeque::new(),
                count: 0,
                bytes: 0,
                wakes_for: None,
                is_closed: false,
            }),
            filled: Condvar::new(),
            limits,
        }
    }

    /// Queues an external item, unless the queue is full or closed.
    pub(super) fn offer(&self, item: T, bytes: usize) -> Result<(), Rejected<T>> {
        let mut state = self.lock();
        if state.is_closed {
            return Err(Rejected::Closed(item));
        }
        let Limits {
            max_count,
            max_bytes,
        } = self.limits;
        // The first external item is always accepted, regardless of its size.
        if state.count >= max_count || (state.count > 0 && state.bytes + bytes > max_bytes) {
            return Err(Rejected::Full(item));
        }
        state.count += 1;
        state.bytes += bytes;
        self.put(state, item);
        Ok(())
    }

    /// Queues an item from one of the replica's own threads, or drops it if the queue is closed. No
    /// limit applies, because each such item corresponds to work that is already bounded.
    pub(super) fn push(&self, item: T) {
        let state = self.lock();
        if state.is_closed {
            drop(state);
            return drop(item);
        }
        self.put(state, item);
    }

    /// Takes all items, waiting up to `timeout` for the first one. Returns an empty list on
    /// timeout, and `None` once the queue is closed.
    pub(super) fn take(&self, timeout: Duration) -> Option<VecDeque<T>> {
        self.take_when(timeout, |_| true)
    }

    /// Like [`take`](Self::take), but keeps waiting until there is an urgent item.
    pub(super) fn take_when(
        &self,
        timeout: Duration,
        is_urgent: fn(&T) -> bool,
    ) -> Option<VecDeque<T>> {
        let started_at = Instant::now();
        let mut state = self.lock();
        while !state.items.iter().any(is_urgent) && !state.is_closed {
            let left = timeout.saturating_sub(started_at.elapsed());
            if left.is_zero() {
                break;
            }
            state.wakes_for = Some(is_urgent);
            let waited = self.filled.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            state.wakes_for = None;
        }
        (!state.is_closed).then(|| state.take())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().items.is_empty()
    }

    /// Reopens a closed queue, and drops any items that its previous consumer has left.
    pub(super) fn open(&self) {
        if self.lock().is_closed {
            drop(self.drain());
        }
        self.lock().is_closed = false;
    }

    /// Closes the queue. The remaining items can be [drained](Self::drain).
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.filled.notify_all();
    }

    /// Removes and returns the items that remain after closing.
    pub(super) fn drain(&self) -> VecDeque<T> {
        self.lock().take()
    }

    fn put(&self, mut state: MutexGuard<'_, State<T>>, item: T) {
        let sleeper = state.wakes_for.take_if(|is_urgent| is_urgent(&item));
        state.items.push_back(item);
        if sleeper.is_some() {
            drop(state);
            self.filled.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> State<T> {
    fn take(&mut self) -> VecDeque<T> {
        (self.count, self.bytes) = (0, 0);
        if self.items.capacity() <= RETAINED_CAPACITY_MAX {
            // Keep the buffer, so that the producers do not have to grow a new one for each batch.
            self.items.split_off(0)
        } else {
            std::mem::take(&mut self.items)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn queue() -> Queue<u8> {
        Queue::new(Limits {
            max_count: 2,
            max_bytes: 10,
        })
    }

    #[test]
    fn external_items_are_bounded_by_count_and_bytes() {
        let queue = queue();
        assert_eq!(queue.offer(1, 100), Ok(()), "the first item always fits");
        assert_eq!(queue.offer(2, 1), Err(Rejected::Full(2)));
        assert_eq!(queue.take(SECOND), Some([1].into()));
        assert_eq!((queue.offer(3, 1), queue.offer(4, 1)), (Ok(()), Ok(())));
        assert_eq!(queue.offer(5, 1), Err(Rejected::Full(5)));
        queue.push(6);
        assert_eq!(queue.take(SECOND), Some([3, 4, 6].into()));
    }

    #[test]
    fn close_wakes_consumer_and_keeps_pending_items() {
        let queue = queue();
        thread::scope(|scope| {
            let sleeper = scope.spawn(|| queue.take(1000 * SECOND));
            while queue.lock().wakes_for.is_none() {
                thread::yield_now();
            }
            queue.close();
            assert_eq!(sleeper.join().expect("consumer should not panic"), None);
        });
        let queue = self::queue();
        queue.push(1);
        queue.close();
        assert_eq!(queue.offer(2, 0), Err(Rejected::Closed(2)));
        queue.push(3);
        assert_eq!((queue.take(SECOND), queue.drain()), (None, [1].into()));
    }

    #[test]
    fn reopened_queue_has_no_old_items() {
        let queue = queue();
        queue.push(1);
        queue.close();
        queue.open();
        queue.push(2);
        assert_eq!(queue.take(SECOND), Some([2].into()));
    }

    #[test]
    fn only_urgent_item_wakes_consumer() {
        let queue = queue();
        thread::scope(|scope| {
            let sleeper = scope.spawn(|| queue.take_when(20 * SECOND, |item| *item == 2));
            while queue.lock().wakes_for.is_none() {
                thread::yield_now();
            }
            queue.push(1);
            assert!(queue.lock().wakes_for.is_some());
            queue.push(2);
            assert!(queue.lock().wakes_for.is_none());
            assert_eq!(sleeper.join().unwrap(), Some([1, 2].into()));
        });
    }

    #[test]
    fn buffer_is_reused_except_after_a_burst() {
        let queue = queue();
        for (count, is_reused) in [(64, true), (RETAINED_CAPACITY_MAX + 1, false)] {
            (0..count).for_each(|_| queue.push(0));
            assert_eq!(queue.take(SECOND).unwrap().len(), count);
            assert_eq!(queue.lock().items.capacity() > 0, is_reused);
        }
    }

    #[test]
    fn take_from_empty_queue_times_out() {
        assert_eq!(queue().take(SECOND / 1000), Some(VecDeque::new()));
    }
}
