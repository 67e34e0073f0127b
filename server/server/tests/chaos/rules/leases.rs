//! A key lives as long as its lease: not shorter, and not longer than etcd allows.
//!
//! A new leader gives every lease its full time again. While nobody leads, no lease ends.

use std::time::Duration;

/// The time that a leader may need to end a lease.
const DELAY: Duration = Duration::from_secs(2);
/// The clock of a new leader may be behind, by as much as a message was late. It goes faster by a tenth until it has caught up.
const FASTER: u32 = 10;
/// Two answers that are further apart don't show that the group worked all the time.
const STEADY: Duration = Duration::from_secs(1);

/// A key with a lease, as its client saw it. All times are since the run began.
#[derive(Clone, Debug)]
pub struct Lease {
    pub key: String,
    pub ttl: Duration,
    /// When the last renewal that was answered was sent, and when its answer came.
    pub renewed: (Duration, Duration),
    /// A renewal without an answer may take effect at any time.
    pub has_unknown_renewals: bool,
    /// When the last read that found the key was sent.
    pub there: Option<Duration>,
    /// When the answer came that the key, or the lease, doesn't exist any more.
    pub gone: Option<Duration>,
}

/// A write that was answered: a proof that somebody leads.
#[derive(Clone, Copy, Debug)]
pub struct Beat {
    pub at: Duration,
    pub term: u64,
}

/// Checks all leases of a run.
pub fn check(leases: &[Lease], beats: &[Beat]) -> Result<(), String> {
    leases.iter().try_for_each(|lease| {
        let (sent, answered) = lease.renewed;
        let least = lease.ttl - lease.ttl / FASTER;
        if lease.gone.is_some_and(|gone| gone < sent + least) {
            return Err(format!("a key went before its lease ended: {lease:?}"));
        }
        let Some(there) = lease.there.filter(|_| !lease.has_unknown_renewals) else {
            return Ok(());
        };
        let led = led(beats, answered, there);
        match led > lease.ttl + DELAY {
            true => Err(format!(
                "a key outlived its lease, and one leader had ruled for {led:?}: {lease:?}"
            )),
            false => Ok(()),
        }
    })
}

/// Returns for how long the last leader before `to` has certainly led since `from`.
fn led(beats: &[Beat], from: Duration, to: Duration) -> Duration {
    let mut led = Duration::ZERO;
    for pair in beats.windows(2) {
        if pair[1].term != pair[0].term {
            led = Duration::ZERO;
        } else if pair[1].at - pair[0].at <= STEADY {
            led += pair[1].at.min(to).saturating_sub(pair[0].at.max(from));
        }
        if pair[1].at >= to {
            break;
        }
    }
    led
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Returns answers every 100 ms, but for the seconds without a leader. The terms begin at these seconds.
    fn beats(terms: &[u64], without: std::ops::Range<u64>) -> Vec<Beat> {
        let times = (0..300).map(|number| Duration::from_millis(100 * number));
        let answered = times.filter(|at| !without.contains(&at.as_secs()));
        let term = |at: Duration| terms.iter().filter(|begin| at.as_secs() >= **begin).count();
        let beat = |at| Beat {
            at,
            term: term(at) as u64,
        };
        answered.map(beat).collect()
    }

    /// A lease of 3 seconds that was renewed at second 10.
    fn lease(there: u64, gone: u64) -> Lease {
        Lease {
            key: "key".into(),
            ttl: seconds(3),
            renewed: (seconds(10), seconds(10)),
            has_unknown_renewals: false,
            there: Some(seconds(there)),
            gone: Some(seconds(gone)),
        }
    }

    #[test]
    fn a_key_that_goes_when_its_lease_ends_is_right() {
        assert_eq!(check(&[lease(13, 14)], &beats(&[0], 0..0)), Ok(()));
    }

    #[test]
    fn a_key_that_goes_early_is_found() {
        assert!(check(&[lease(11, 12)], &beats(&[0], 0..0)).is_err());
    }

    #[test]
    fn a_key_that_stays_is_found() {
        assert!(check(&[lease(16, 17)], &beats(&[0], 0..0)).is_err());
    }

    #[test]
    fn a_key_may_stay_longer_after_a_change_of_leaders_and_without_one() {
        assert_eq!(check(&[lease(16, 17)], &beats(&[0, 12], 0..0)), Ok(()));
        assert!(check(&[lease(18, 19)], &beats(&[0, 12], 0..0)).is_err());
        assert_eq!(check(&[lease(16, 17)], &beats(&[0], 11..13)), Ok(()));
        assert!(check(&[lease(18, 19)], &beats(&[0], 11..13)).is_err());
        let unknown = Lease {
            has_unknown_renewals: true,
            ..lease(16, 17)
        };
        assert_eq!(check(&[unknown], &beats(&[0], 0..0)), Ok(()));
    }
}
