//! Limits for which any number is taken, as in etcd. Where another one counts, the log says so.

use std::time::Duration;

use super::{Config, ServeArgs};

/// etcd's default and its minimum for --watch-progress-notify-interval. 0 stands for the default.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
const QUOTA_BYTES: u64 = 2 << 30;
pub(super) const REQUEST_BYTES: u64 = 3 << 19;
/// A larger request doesn't fit into a message between replicas.
const REQUEST_BYTES_MAX: u64 = 16 << 20;
pub(super) const TOKEN_SECONDS: u64 = 300;
/// The bytes that etcd's transport allows above its request limit.
const TRANSPORT_SLACK_BYTES: usize = 512 << 10;

impl Config {
    /// Returns the bytes of the largest message that a client may send.
    pub fn message_bytes_max(&self) -> usize {
        self.request_bytes_max + TRANSPORT_SLACK_BYTES
    }
}

pub(super) fn progress_interval(args: &ServeArgs) -> Duration {
    let older = args.experimental_watch_progress_notify_interval;
    match older.unwrap_or(args.watch_progress_notify_interval) {
        Duration::ZERO => PROGRESS_INTERVAL,
        interval => interval.max(PROGRESS_INTERVAL_MIN),
    }
}

/// Returns the quota. As in etcd, 0 stands for the default, and a negative number for no quota.
pub(super) fn quota(bytes: i64) -> u64 {
    match u64::try_from(bytes) {
        Ok(0) => QUOTA_BYTES,
        Ok(bytes) => bytes,
        Err(_) => u64::MAX,
    }
}

pub(super) fn request_bytes_max(asked: u64) -> usize {
    let bytes = match asked {
        0 => REQUEST_BYTES,
        asked => asked.min(REQUEST_BYTES_MAX),
    };
    if bytes != asked {
        tracing::warn!("--max-request-bytes: {bytes} counts, and not {asked}");
    }
    bytes as usize
}

pub(super) fn auth_token_ttl(asked: u64) -> Duration {
    let seconds = match asked {
        0 => TOKEN_SECONDS,
        asked => asked.min(u32::MAX.into()),
    };
    if seconds != asked {
        tracing::warn!("--auth-token-ttl: {seconds} counts, and not {asked}");
    }
    Duration::from_secs(seconds)
}
