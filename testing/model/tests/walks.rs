//! Small searches that check the invariants and reach the expected situations.

use std::time::Duration;

use littleraft_model::{Bounds, Cluster, Search, Setting, search};

/// Explores the setting with the small bounds at index `number`.
fn explore(setting: Setting, number: usize) -> Search {
    let cluster = Cluster { setting, bounds: setting.small()[number] };
    search(cluster, 1, Duration::from_secs(300))
}

#[test]
fn search_is_complete_and_deterministic() {
    let one = explore(Setting::Members, 0);
    let other = explore(Setting::Members, 0);
    assert_eq!(one.violation, None);
    assert!(one.is_complete);
    assert_eq!((one.states, one.unique), (other.states, other.unique));
    assert!(one.reached.contains(&"a membership change completes"));
}

#[test]
fn invariants_hold_when_a_crash_loses_unsynced_writes() {
    let found = explore(Setting::Replication, 2);
    assert!(found.violation.is_none() && found.is_complete);
    assert!(found.reached.contains(&"a command is committed"));
}

#[test]
fn invariants_hold_while_a_wiped_voter_is_replaced() {
    let found = explore(Setting::Wiped, 0);
    assert!(found.violation.is_none() && found.is_complete);
    assert!(found.reached.contains(&"a wiped voter is replaced"));
}

/// A lease is safe as long as clock drift stays within its bound. The second search shows that the
/// model's clocks do drift.
#[test]
fn lease_read_is_stale_only_beyond_the_drift_bound() {
    let explore = |slips| {
        let cluster = Cluster {
            setting: Setting::Leases,
            bounds: Bounds { slips, ..Setting::Leases.small()[0] },
        };
        search(cluster, 1, Duration::from_secs(300))
    };
    let stated = explore(1);
    assert!(stated.violation.is_none() && stated.is_complete);
    assert!(stated.reached.contains(&"a lease answers a read"));
    let violation = explore(4).violation.map(|(invariant, _)| invariant);
    assert_eq!(violation, Some("freshness of reads"));
}
