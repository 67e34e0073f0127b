//! The limits for the `timing set` command.

use std::time::Duration;

use littleraft::config::Timing;

/// Validates timeouts that an operator has entered. The rules are stricter than those of
/// [`Timing::check`], and include etcd's minimum of five heartbeats per election timeout.
///
/// # Errors
///
/// Returns a message that describes the invalid value.
pub fn check_cluster_timing(timing: Timing) -> Result<(), String> {
    check_limits(timing, 5, "five").map_err(|problem| format!("{problem}; nothing was changed"))
}

/// Like [`check_cluster_timing`], but accepts the three heartbeats of a group's default timeouts.
pub(crate) fn check_group_timing(timing: Timing) -> Result<(), String> {
    check_limits(timing, 3, "three").map_err(|problem| format!("{problem}; nothing was changed"))
}

fn check_limits(timing: Timing, min_heartbeats: u32, in_words: &str) -> Result<(), String> {
    let heartbeat = timing.heartbeat;
    let election = timing.election;
    if heartbeat < Duration::from_millis(1) || heartbeat > Duration::from_secs(60) {
        return Err(format!("heartbeat interval {heartbeat:?} is out of range (1ms to 60s)"));
    }
    if election > Duration::from_secs(600) {
        return Err(format!("election timeout {election:?} is out of range (at most 600s)"));
    }
    if election < min_heartbeats * heartbeat {
        return Err(format!(
            "the election timeout {election:?} must be at least {in_words} times the heartbeat \
             interval {heartbeat:?}, so that a lost heartbeat does not trigger an election"
        ));
    }
    timing.check().map_err(|error| error.to_string())
}
