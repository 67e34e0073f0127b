//! Broadcasts frames to subscribers.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use futures_util::stream::{self, Stream};
use tokio::sync::broadcast::{self, error::RecvError};

use crate::frame::Frame;

/// The maximum number of frames by which a subscriber can lag. A subscriber that lags further
/// misses frames.
const UNREAD_MAX: usize = 256;

/// A broadcast channel for frames. Frames that contain events are retained for later subscribers.
pub struct FrameFeed {
    past: Mutex<VecDeque<Arc<Frame>>>,
    past_max: usize,
    now: broadcast::Sender<Arc<Frame>>,
}

impl FrameFeed {
    /// Creates a channel that retains up to `past_max` frames.
    pub fn with_history(past_max: usize) -> Self {
        Self {
            past: Mutex::default(),
            past_max,
            now: broadcast::channel(UNREAD_MAX).0,
        }
    }

    /// Returns the number of subscribers.
    pub fn watchers(&self) -> usize {
        self.now.receiver_count()
    }

    /// Publishes a frame to all subscribers.
    pub fn publish(&self, frame: Frame) {
        let frame = Arc::new(frame);
        // Send while holding the lock, so that a new subscriber receives each frame exactly once.
        let mut past = self.past();
        if !frame.events.is_empty() {
            if past.len() == self.past_max {
                past.pop_front();
            }
            past.push_back(Arc::clone(&frame));
        }
        // There may be no subscribers.
        let _ = self.now.send(frame);
    }

    /// Returns the retained frames and a stream of future frames.
    pub fn watch(
        &self,
    ) -> (
        Vec<Arc<Frame>>,
        impl Stream<Item = Arc<Frame>> + Send + use<>,
    ) {
        let past = self.past();
        let now = self.now.subscribe();
        let past = past.iter().cloned().collect();
        let now = stream::unfold(now, |mut now| async {
            loop {
                match now.recv().await {
                    Ok(frame) => return Some((frame, now)),
                    // It is safe to skip the missed frames, because each frame contains the full
                    // state.
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return None,
                }
            }
        });
        (past, now)
    }

    fn past(&self) -> MutexGuard<'_, VecDeque<Arc<Frame>>> {
        self.past.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the current time as a frame timestamp. The result is strictly increasing, even if the
/// system clock goes backwards.
pub fn now() -> f64 {
    static LAST: Mutex<f64> = Mutex::new(0.0);
    let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let time = time.map_or(0.0, |time| time.as_secs_f64() * 1e3);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    *last = time.max(*last + 0.001);
    *last
}
