//! Limits whose flags accept any number, as in etcd. An out-of-range value is adjusted, and a
//! warning is logged.

use std::time::Duration;

use super::{Config, ServeArgs};

/// etcd's default and minimum for `--watch-progress-notify-interval`. 0 selects the default.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
const QUOTA_BYTES: u64 = 2 << 30;
pub(super) const REQUEST_BYTES: u64 = 3 << 19;
/// The upper limit for `--max-request-bytes`. A larger request would not fit in a peer message.
const REQUEST_BYTES_MAX: u64 = 16 << 20;
pub(super) const TOKEN_SECONDS: u64 = 300;
/// The overhead that etcd's transport allows on top of the request size limit.
const TRANSPORT_SLACK_BYTES: usize = 512 << 10;

impl Config {
    /// Returns the maximum size of a client message in bytes.
    pub fn max_message_bytes(&self) -> usize {
        self.max_request_bytes + TRANSPORT_SLACK_BYTES
    }
}

pub(super) fn progress_interval(args: &ServeArgs) -> Duration {
    let alias = args.experimental_watch_progress_notify_interval;
    match alias.unwrap_or(args.watch_progress_notify_interval) {
        Duration::ZERO => PROGRESS_INTERVAL,
        interval => interval.max(PROGRESS_INTERVAL_MIN),
    }
}

/// Returns the quota in bytes. As in etcd, 0 selects the default and a negative value disables the
/// quota.
pub(super) fn quota(bytes: i64) -> u64 {
    match u64::try_from(bytes) {
        Ok(0) => QUOTA_BYTES,
        Ok(bytes) => bytes,
        Err(_) => u64::MAX,
    }
}

pub(super) fn max_request_bytes(requested: u64) -> usize {
    let bytes = match requested {
        0 => REQUEST_BYTES,
        requested => requested.min(REQUEST_BYTES_MAX),
    };
    if bytes != requested {
        tracing::warn!(
            "--max-request-bytes: using {bytes} instead of {requested}, which is out of range"
        );
    }
    bytes as usize
}

pub(super) fn auth_token_ttl(requested: u64) -> Duration {
    let seconds = match requested {
        0 => TOKEN_SECONDS,
        requested => requested.min(u32::MAX.into()),
    };
    if seconds != requested {
        tracing::warn!(
            "--auth-token-ttl: using {seconds} instead of {requested}, which is out of range"
        );
    }
    Duration::from_secs(seconds)
}
