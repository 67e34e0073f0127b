//! Detects a peer whose host has vanished, on platforms that cannot limit the time for which sent
//! data remains unacknowledged.
//!
//! Writes to such a peer succeed until the send buffer is full, and TCP retransmits them at
//! intervals of up to a minute, which delays recovery after the peer returns. A replica replies to
//! heartbeats and vote requests, so its connections are replaced if it stays silent.

use std::time::{Duration, Instant};

/// The times of the first and the last message that were sent since the peer's last message.
#[derive(Default)]
pub(crate) struct Silence(Option<(Instant, Instant)>);

impl Silence {
    pub(crate) fn received(&mut self) {
        self.0 = None;
    }

    /// Records a sent message, and returns whether the peer has been silent for `timeout`.
    pub(crate) fn sent(&mut self, now: Instant, timeout: Duration) -> bool {
        // The last message before an idle period may have been a reply, which gets no reply itself.
        let recent = self.0.filter(|(_, last)| now - *last < timeout / 2);
        let first = recent.map_or(now, |(first, _)| first);
        let is_silent = now - first >= timeout;
        self.0 = (!is_silent).then_some((first, now));
        is_silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which a timeout of five seconds expires.
    fn expiries(sends: impl IntoIterator<Item = u64>, replies: &[u64]) -> Vec<u64> {
        let (start, mut silence) = (Instant::now(), Silence::default());
        let expires = |second: &u64| {
            if replies.contains(second) {
                silence.received();
            }
            silence.sent(start + Duration::from_secs(*second), Duration::from_secs(5))
        };
        sends.into_iter().filter(expires).collect()
    }

    #[test]
    fn silent_peer_is_reported_once_per_timeout() {
        assert_eq!(expiries(0..13, &[]), [5, 11]);
    }

    #[test]
    fn reply_restarts_the_timeout() {
        assert_eq!(expiries(0..10, &[4]), [9]);
    }

    #[test]
    fn idle_period_is_not_silence() {
        assert_eq!(expiries([0, 60, 61], &[]), [0; 0]);
    }
}
