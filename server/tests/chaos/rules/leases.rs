//! Checks that a leased key is not deleted before its lease expires, and that it is not deleted
//! later than etcd's guarantees allow.
//!
//! A new leader resets every lease to its full TTL, and no lease expires while there is no leader.

use std::time::Duration;

/// The time allowed for a leader to revoke an expired lease.
const DELAY: Duration = Duration::from_secs(2);
/// The same on a slow network. The leader waits up to an effective election timeout (10 s) for late
/// renewals, and may first finish such a wait for another lease.
const SLOW_DELAY: Duration = Duration::from_secs(22);
/// The tolerance for early expiry: a lease may expire early by its TTL divided by this value. The
/// tolerance is needed because a new leader's clock may lag by one message delay, and then runs 10%
/// faster until it has caught up.
const TOLERANCE_DIVISOR: u32 = 10;
/// The maximum gap between two responses that still counts as continuous availability.
const GAP_MAX: Duration = Duration::from_secs(1);

/// A client's observations of a leased key. All times are relative to the start of the run.
#[derive(Clone, Debug)]
pub struct Lease {
    pub key: String,
    pub ttl: Duration,
    /// The time at which the client sent the last successful renewal.
    pub renewal_sent_at: Duration,
    /// The time at which the client received the response to that renewal.
    pub renewal_confirmed_at: Duration,
    /// Whether a renewal request received no response. Such a renewal may still take effect at any
    /// time.
    pub has_unknown_renewals: bool,
    /// The time at which the client sent the last read that found the key.
    pub last_present_at: Option<Duration>,
    /// The time at which the client received a response showing that the key or lease no longer
    /// exists.
    pub absent_at: Option<Duration>,
}

/// An acknowledged write, which proves that there was a leader.
#[derive(Clone, Copy, Debug)]
pub struct Heartbeat {
    pub at: Duration,
    pub term: u64,
}

/// Checks all leases of a run, whose network was fast until `degraded_at`.
pub fn check(
    leases: &[Lease],
    heartbeats: &[Heartbeat],
    degraded_at: Option<Duration>,
) -> Result<(), String> {
    leases.iter().try_for_each(|lease| {
        let sent = lease.renewal_sent_at;
        let received = lease.renewal_confirmed_at;
        let min = lease.ttl - lease.ttl / TOLERANCE_DIVISOR;
        if lease.absent_at.is_some_and(|absent_at| absent_at < sent + min) {
            return Err(format!("a key was deleted before its lease expired: {lease:?}"));
        }
        let Some(present_at) = lease.last_present_at.filter(|_| !lease.has_unknown_renewals) else {
            return Ok(());
        };
        let tenure = leader_tenure(heartbeats, received, present_at);
        let is_slow = degraded_at.is_some_and(|at| at < present_at);
        let delay = if is_slow { SLOW_DELAY } else { DELAY };
        if tenure > lease.ttl + delay {
            Err(format!(
                "a key outlived its lease although the leader was stable for {tenure:?}: {lease:?}"
            ))
        } else {
            Ok(())
        }
    })
}

/// Returns how long the most recent leader is known to have been active between `from` and `to`.
fn leader_tenure(heartbeats: &[Heartbeat], from: Duration, to: Duration) -> Duration {
    let mut tenure = Duration::ZERO;
    for pair in heartbeats.windows(2) {
        if pair[1].term != pair[0].term {
            tenure = Duration::ZERO;
        } else if pair[1].at - pair[0].at <= GAP_MAX {
            tenure += pair[1].at.min(to).saturating_sub(pair[0].at.max(from));
        }
        if pair[1].at >= to {
            break;
        }
    }
    tenure
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Returns a response every 100 ms, except during the seconds in `without`. `terms` lists the
    /// second at which each term starts.
    fn heartbeats(terms: &[u64], without: std::ops::Range<u64>) -> Vec<Heartbeat> {
        let times = (0..300).map(|number| Duration::from_millis(100 * number));
        let received = times.filter(|at| !without.contains(&at.as_secs()));
        let term = |at: Duration| terms.iter().filter(|begin| at.as_secs() >= **begin).count();
        let heartbeat = |at| Heartbeat { at, term: term(at) as u64 };
        received.map(heartbeat).collect()
    }

    /// A lease of 3 seconds that was renewed at second 10.
    fn lease(present_at: u64, absent_at: u64) -> Lease {
        Lease {
            key: "key".into(),
            ttl: seconds(3),
            renewal_sent_at: seconds(10),
            renewal_confirmed_at: seconds(10),
            has_unknown_renewals: false,
            last_present_at: Some(seconds(present_at)),
            absent_at: Some(seconds(absent_at)),
        }
    }

    #[test]
    fn timely_expiry_passes() {
        assert_eq!(check(&[lease(13, 14)], &heartbeats(&[0], 0..0), None), Ok(()));
    }

    #[test]
    fn early_expiry_is_detected() {
        assert!(check(&[lease(11, 12)], &heartbeats(&[0], 0..0), None).is_err());
    }

    #[test]
    fn late_expiry_is_detected() {
        assert!(check(&[lease(16, 17)], &heartbeats(&[0], 0..0), None).is_err());
    }

    #[test]
    fn leader_change_or_outage_may_delay_expiry() {
        assert_eq!(check(&[lease(16, 17)], &heartbeats(&[0, 12], 0..0), None), Ok(()));
        assert!(check(&[lease(18, 19)], &heartbeats(&[0, 12], 0..0), None).is_err());
        assert_eq!(check(&[lease(16, 17)], &heartbeats(&[0], 11..13), None), Ok(()));
        assert!(check(&[lease(18, 19)], &heartbeats(&[0], 11..13), None).is_err());
        let unknown = Lease { has_unknown_renewals: true, ..lease(16, 17) };
        assert_eq!(check(&[unknown], &heartbeats(&[0], 0..0), None), Ok(()));
    }
}
