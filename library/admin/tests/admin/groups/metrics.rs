//! The metrics of a host.

use littleraft_test_support::until;

use super::{Host, create, start_hosts};
use crate::fixture::{Hosts, wait};

pub(super) fn value(host: &Host, series: &str) -> f64 {
    crate::metrics::value_at(&host.endpoint, series)
}

#[test]
fn number_of_series_does_not_grow_with_the_groups() {
    let hosts = Hosts::new();
    let members = start_hosts::<1>(&hosts, 0..1);
    let host = &members[0];
    let count_series = |groups| {
        until("all groups are led", || value(host, "groups_led") == groups);
        assert_eq!(value(host, "groups_open"), groups);
        host.client().get("/metrics").text().lines().count()
    };
    let few = count_series(1.0);
    create(&members, 1..32);
    assert_eq!(count_series(32.0), few);
}

#[test]
fn counters_keep_the_events_of_removed_groups() {
    let hosts = Hosts::new();
    let [host] = start_hosts(&hosts, 0..2);
    let taken = || value(&host, r#"snapshots_total{event="taken"}"#);
    for replica in [0, 1].map(|group| host.get(group).unwrap()) {
        wait(replica.propose(1));
        wait(replica.take_snapshot());
    }
    until("both snapshots are counted", || taken() >= 2.0);
    let succeeded = || value(&host, r#"proposals_total{outcome="succeeded"}"#);
    until("both proposals are counted", || succeeded() == 2.0);
    wait(host.get(0).unwrap().stop());
    until("a stopped group", || value(&host, "groups_stopped") == 1.0);
    host.remove(0).unwrap();
    until("no stopped group", || value(&host, "groups_stopped") == 0.0);
    assert!(taken() >= 2.0);
    wait(host.get(1).unwrap().propose(1));
    assert_eq!(succeeded(), 3.0);
}

#[test]
fn alerts_use_metrics_that_exist() {
    let hosts = Hosts::new();
    let metrics = Host::start(&hosts, 1).client().get("/metrics").text();
    let words =
        include_str!("../../../deploy/group-alerts.yml").split([' ', '(', ')', '[', '{', '\n']);
    // Only a host with certificates has their metric.
    let is_name = |word: &&str| word.starts_with("little_raft_") && !word.contains("certificate");
    let names: Vec<_> = words.filter(is_name).collect();
    assert!(names.len() > 10 && names.iter().all(|name| metrics.contains(name)), "{names:?}");
}

#[test]
fn gauges_report_a_failed_host() {
    let hosts = Hosts::new();
    let [first, second] = start_hosts(&hosts, 0..2);
    let gauges = || ["hosts_down", "groups_without_leader"].map(|series| value(&first, series));
    until("all is well", || gauges() == [0.0, 0.0]);
    drop(second);
    until("the failure is reported", || gauges() == [1.0, 2.0]);
    let _pending = [0, 1].map(|group| first.get(group).unwrap().propose(1));
    assert_eq!(value(&first, "proposals_pending"), 2.0);
}
