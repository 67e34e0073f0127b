//! A broadcast channel with a history.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::stream::{self, Stream};
use parking_lot::Mutex;
use tokio::sync::broadcast::{self, error::RecvError};

/// The number of items by which a subscriber can lag before it misses some.
const UNREAD_MAX: usize = 256;

/// Broadcasts items, and retains some of them for later subscribers.
pub struct Feed<T>(Mutex<Inner<T>>);

struct Inner<T> {
    history: VecDeque<Arc<T>>,
    history_max: usize,
    /// `None` once the feed is closed.
    sender: Option<broadcast::Sender<Arc<T>>>,
}

impl<T: Send + Sync + 'static> Feed<T> {
    /// Creates a feed that retains up to `history_max` items.
    pub fn new(history_max: usize) -> Self {
        Self(Mutex::new(Inner {
            history: VecDeque::new(),
            history_max,
            sender: Some(broadcast::channel(UNREAD_MAX).0),
        }))
    }

    pub fn has_subscribers(&self) -> bool {
        let sender = &self.0.lock().sender;
        sender.as_ref().is_some_and(|sender| sender.receiver_count() > 0)
    }

    pub fn publish(&self, item: T, is_retained: bool) {
        let item = Arc::new(item);
        // Send while holding the lock, so that a new subscriber receives each item exactly once.
        let mut inner = self.0.lock();
        if is_retained {
            if inner.history.len() == inner.history_max {
                inner.history.pop_front();
            }
            inner.history.push_back(Arc::clone(&item));
        }
        if let Some(sender) = &inner.sender {
            // There may be no subscribers.
            let _ = sender.send(item);
        }
    }

    /// Ends the streams of all current and future subscribers.
    pub fn close(&self) {
        self.0.lock().sender = None;
    }

    /// Returns the retained items and a stream of future items.
    pub fn subscribe(&self) -> (Vec<Arc<T>>, impl Stream<Item = Arc<T>> + Send + use<T>) {
        let inner = self.0.lock();
        let receiver = inner.sender.as_ref().map(broadcast::Sender::subscribe);
        let future = stream::unfold(receiver, |mut receiver| async {
            loop {
                match receiver.as_mut()?.recv().await {
                    Ok(item) => return Some((item, receiver)),
                    // Each item contains the full state, so only some events are lost.
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return None,
                }
            }
        });
        (inner.history.iter().cloned().collect(), future)
    }
}
