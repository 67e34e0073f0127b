//! The Prometheus metrics.

use std::time::Duration;

use littleraft::request::ProposeOptions;
use littleraft_admin::ServeError;
use littleraft_admin::prometheus::{IntCounter, Registry};
use littleraft_test_support::{until, until_some};

use crate::fixture::http::Client;
use crate::fixture::machines::Counter;
use crate::fixture::{Hosts, Node, admin, assert_contains, serve, wait};

pub fn value(node: &Node<Counter>, series: &str) -> f64 {
    value_at(&node.endpoint, series)
}

pub fn value_at(endpoint: &str, series: &str) -> f64 {
    let text = Client::anonymous(endpoint).get("/metrics").text();
    let prefix = format!("little_raft_{series} ");
    let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
    value.expect(series).parse().unwrap()
}

#[track_caller]
fn await_value(node: &Node<Counter>, series: &str, condition: impl Fn(f64) -> bool) -> f64 {
    until_some(series, || Some(value(node, series)).filter(|value| condition(*value)))
}

#[test]
fn metrics_join_the_registry_of_the_application() {
    let hosts = Hosts::new();
    let registry = Registry::new();
    let node = Node::<Counter>::start_with(hosts.initial(1, 1), admin().registry(&registry));
    let orders = IntCounter::new("orders_total", "Orders.").unwrap();
    registry.register(Box::new(orders.clone())).unwrap();
    orders.inc();
    let response = Client::anonymous(&node.endpoint).get("/metrics");
    assert_contains(&response.head, "content-type: text/plain; version=0.0.4");
    assert_contains(&response.text(), "\norders_total 1\n");
    let families = registry.gather();
    let mut names = families.iter().map(|family| family.name());
    assert!(names.any(|name| name == "little_raft_term"));

    let second = admin().registry(&registry);
    let second = second.attach(hosts.initial::<Counter>(2, 2));
    assert!(matches!(second, Err(ServeError::Metrics(_))));
}

#[test]
fn proposals_are_counted_by_outcome() {
    let hosts = Hosts::new();
    let first = Node::<Counter>::start(hosts.initial(1, 2));
    let counts = || {
        let succeeded = r#"proposals_total{outcome="succeeded"}"#;
        let failed = r#"proposals_total{outcome="failed"}"#;
        ["proposals_pending", succeeded, failed].map(|series| value(&first, series))
    };
    assert_eq!(counts(), [0.0; 3]);
    let options = ProposeOptions::new().timeout(Duration::from_millis(1));
    first.propose_with(1, options).wait().unwrap_err();
    until("a failure", || counts() == [0.0, 0.0, 1.0]);
    let pending = [first.propose(1), first.propose(1)];
    assert_eq!(counts(), [2.0, 0.0, 1.0]);
    let _second = Node::<Counter>::start(hosts.initial(2, 2));
    pending.into_iter().for_each(wait);
    assert_eq!(counts(), [0.0, 2.0, 1.0]);
}

#[test]
fn member_that_has_never_started_is_counted() {
    let hosts = Hosts::new();
    let first = Node::<Counter>::start(hosts.initial(1, 3));
    await_value(&first, "members", |members| members == 3.0);
}

#[test]
fn log_size_and_snapshots_follow_a_compaction() {
    let mut hosts = Hosts::new();
    hosts.config.retained_entries = Some(0);
    let [first] = hosts.cluster::<Counter, 1>();
    let proposals: Vec<_> = (0..1_000).map(|_| first.propose(1)).collect();
    proposals.into_iter().for_each(wait);
    let grown = await_value(&first, "log_size_bytes", |bytes| bytes > 5_000.0);
    assert!(value(&first, "applied_index") > 500.0);
    assert!(value(&first, "fsync_duration_seconds_count") > 0.0);

    let snapshots = |event| format!("snapshots_total{{event=\"{event}\"}}");
    assert_eq!(value(&first, &snapshots("taken")), 0.0);
    // The log is retained back to the older of two snapshots.
    for taken in [1.0, 2.0] {
        first.add(1);
        wait(first.take_snapshot());
        await_value(&first, &snapshots("taken"), |count| count == taken);
    }
    await_value(&first, "log_size_bytes", |bytes| bytes < grown / 2.0);

    let second = Node::start(hosts.joining(2, 1));
    await_value(&second, &snapshots("received"), |count| count >= 1.0);
    await_value(&first, &snapshots("sent"), |count| count >= 1.0);
}

#[test]
fn divergence_is_reported() {
    let mut hosts = Hosts::new();
    hosts.config.digest_interval = Some(Duration::from_millis(50));
    let first = Node::<Counter>::start(hosts.initial(1, 3));
    let _second = Node::<Counter>::start(hosts.initial(2, 3));
    assert_eq!(value(&first, "has_digest_mismatch"), 0.0);
    let (builder, endpoint) = serve(hosts.initial(3, 3), admin());
    let replica = builder.start(Counter::diverged).unwrap();
    let third = Node { replica, endpoint };
    until("a mismatch", || {
        // This fails while a diverged leader resigns.
        drop(first.replica.propose(1).wait());
        value(&third, "has_digest_mismatch") == 1.0
    });
}
