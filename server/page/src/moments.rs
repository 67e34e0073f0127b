//! Moments on their way to those who watch.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use futures_util::stream::{self, Stream};
use tokio::sync::broadcast::{self, error::RecvError};

use crate::frame::Frame;

/// Moments that a watcher may leave unread before it loses some.
const UNREAD_MAX: usize = 256;

/// The moments as they come. Those in which something has happened are kept for who comes later.
pub struct Moments {
    past: Mutex<VecDeque<Arc<Frame>>>,
    past_max: usize,
    now: broadcast::Sender<Arc<Frame>>,
}

impl Moments {
    /// Creates a place for moments, which keeps `past_max` of them.
    pub fn keeping(past_max: usize) -> Self {
        Self {
            past: Mutex::default(),
            past_max,
            now: broadcast::channel(UNREAD_MAX).0,
        }
    }

    /// Returns how many watch.
    pub fn watchers(&self) -> usize {
        self.now.receiver_count()
    }

    /// Tells all who watch.
    pub fn tell(&self, frame: Frame) {
        let frame = Arc::new(frame);
        // Under the lock, so that whoever begins to watch misses no moment, and gets none twice.
        let mut past = self.past();
        if !frame.events.is_empty() {
            if past.len() == self.past_max {
                past.pop_front();
            }
            past.push_back(Arc::clone(&frame));
        }
        // Nobody may watch.
        let _ = self.now.send(frame);
    }

    /// Returns the moments that were kept, and those that come.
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
                    // The next ones say how it is since.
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

/// Returns the present moment, as frames have it. Each is later than the one before, also if the machine's clock is set back.
pub fn now() -> f64 {
    static LAST: Mutex<f64> = Mutex::new(0.0);
    let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let time = time.map_or(0.0, |time| time.as_secs_f64() * 1e3);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    *last = time.max(*last + 0.001);
    *last
}
