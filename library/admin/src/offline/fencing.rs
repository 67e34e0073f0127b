//! The first term of a cluster that succeeds another.
//!
//! Applications use terms as fencing tokens, so the first term must exceed every term of the old
//! cluster, and of any earlier restore of the same backup. Those terms are unknown, so the clock
//! supplies a bound.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::error::Cause;

/// More terms than a cluster uses, unless it has itself been restored.
const GAP: u64 = 1_000_000;
/// The start of 2026. It must never move forward, because a restore would then get a lower term
/// than an earlier one.
const ORIGIN: Duration = Duration::from_secs(1_767_225_600);
/// The clock adds one term per tick. No cluster sustains elections at this rate.
const TICK_MILLIS: u64 = 100;
/// Keeps a restore above a recovery within the same tick. It must be less than the `PING_DELAY` for
/// which a restored member waits, so that the clock has passed its term when it starts.
pub(super) const RESTORE_LEAD: Duration = Duration::from_secs(1);

/// Rejects a clock that has never been set, because it would give each restore the same term.
pub(super) fn check_clock(now: SystemTime) -> Result<(), Cause> {
    if now < UNIX_EPOCH + ORIGIN { Err(Cause::UnsetClock) } else { Ok(()) }
}

/// Returns the first term at the time `now`, for data in which the highest term is `known`.
pub(super) fn first_term(known: u64, now: SystemTime) -> u64 {
    let elapsed = now.duration_since(UNIX_EPOCH + ORIGIN).unwrap_or_default();
    (GAP + elapsed.as_millis() as u64 / TICK_MILLIS).max(known + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_is_accepted_only_if_it_raises_the_term() {
        for now in [UNIX_EPOCH, UNIX_EPOCH + ORIGIN / 2, UNIX_EPOCH + ORIGIN, SystemTime::now()] {
            let raises_term = first_term(0, now + RESTORE_LEAD) > first_term(0, now);
            assert_eq!(check_clock(now).is_ok(), raises_term, "{now:?}");
        }
    }
}
