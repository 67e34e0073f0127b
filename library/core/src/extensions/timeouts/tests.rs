use super::*;

const MILLI: u64 = 1_000_000;

/// Returns the timeout after each of several consecutive round trips. Times are in milliseconds.
fn timeouts<const N: usize>(round_trips: [u64; N]) -> [u64; N] {
    let mut estimator = Estimator::default();
    let mut now = 0;
    round_trips.map(|round_trip| {
        let sent_at = now;
        now += round_trip * MILLI;
        estimator.raise(now, sent_at, Timing::default());
        estimator.lower(now, sent_at, now - sent_at);
        estimator.timeout(Timing::default()) / MILLI
    })
}

#[test]
fn timeout_doubles_up_to_four_round_trips() {
    assert_eq!(timeouts([600; 5]), [400, 800, 1_600, 2_400, 2_400]);
}

#[test]
fn timeout_is_limited() {
    assert_eq!(timeouts([60_000; 9])[8], 10_000);
    assert_eq!(Estimator::new(u64::MAX).estimate, TIMEOUT_MAX);
}

#[test]
fn timeout_falls_with_early_replies() {
    assert_eq!(timeouts([200, 200, 80, 80]), [400, 800, 797, 795]);
}

#[test]
fn burst_of_late_replies_counts_once() {
    let mut estimator = Estimator::default();
    for sent_at in 0..20 {
        estimator.raise(5_000 * MILLI, sent_at * MILLI, Timing::default());
    }
    assert_eq!(estimator.timeout(Timing::default()), 400 * MILLI);
}
