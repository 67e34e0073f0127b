//! The tool and the dashboard send no token or backup to another host in plain text.

use std::fs;

use littleraft::config::Tls;
use littleraft_admin::{Admin, ServeError};
use littleraft_test_support::{Relay, until};

use crate::auth::{Mount, Phase, Service};
use crate::fixture::http::Client;
use crate::fixture::machines::Counter;
use crate::fixture::{Hosts, Node, Outcome, TOKEN, admin, assert_contains, listen, settle};

const FIRST: &str = "4f1c09d2a6b87e35f0c1d94b7a2e6c58";
const SECOND: &str = "b7a2e6c584f1c09d2a6b87e35f0c1d94";
/// Resolves to `0.0.0.0`, which is not a loopback address, but leads to loopback on Linux.
const OTHER_HOST: &str = "0x0";

/// Runs a command with `token`, through a relay that appears to be on another host.
fn run_remotely(service: &Service, token: &str, line: &str) -> (Outcome, Relay) {
    let endpoint = &service.node.endpoint;
    let (address, path) = endpoint.split_at(endpoint.find('/').unwrap_or(endpoint.len()));
    let relay = Relay::to(address);
    fs::write(service.hosts.path("token"), token).unwrap();
    let port = relay.address.port();
    (service.hosts.run(&format!("{line} --endpoints {OTHER_HOST}:{port}{path}")), relay)
}

#[test]
fn relay_sees_the_token_and_the_backup_only_after_an_opt_out() {
    let service = Service::start(admin().tokens([FIRST, SECOND]), Mount::OwnPort, Phase::Running);
    for (token, flags) in [(FIRST, ""), (SECOND, ""), (FIRST, " --allow-plain-text")] {
        let (outcome, relay) = run_remotely(&service, token, &format!("backup file{flags}"));
        assert_contains(&outcome.text(), "saved");
        let backup = fs::read(service.hosts.path("file")).unwrap();
        let is_visible = !flags.is_empty();
        assert_eq!([relay.has_seen(token), relay.has_seen(&backup[..8])], [is_visible; 2]);
    }
}

#[test]
fn token_is_not_sent_if_it_cannot_be_encrypted() {
    for (mount, token, reason) in [
        (Mount::OwnPort, TOKEN, "at least 32"),
        (Mount::OwnPort, SECOND, "has rejected the token"),
        (Mount::Nested, FIRST, "`serve` instead of `attach`"),
    ] {
        let service = Service::start(admin().tokens([FIRST]), mount, Phase::Running);
        let (outcome, relay) = run_remotely(&service, token, "member list");
        outcome.assert_fails(reason);
        assert_eq!(outcome.stderr().contains("--allow-plain-text"), token != SECOND);
        assert!(!relay.has_seen(token));
        run_remotely(&service, FIRST, "member list --allow-plain-text").0.text();
    }
}

#[test]
fn endpoint_without_credentials_sends_a_backup_only_after_an_opt_out() {
    let hosts = Hosts::new();
    let node =
        Node::<Counter>::start_with(hosts.initial(1, 1), Admin::new().allow_unauthenticated());
    let endpoint = node.endpoint.replace("127.0.0.1", OTHER_HOST);
    let run = |line| hosts.run_with(&[], &format!("{line} --endpoints {endpoint}"));
    run("member list").text();
    run("backup file").assert_fails("--allow-plain-text");
    run("backup file --allow-plain-text").text();
}

#[test]
fn dashboard_reads_other_hosts_only_with_encryption_or_an_opt_out() {
    for (token, is_opted_out, is_read) in
        [(FIRST, false, true), (TOKEN, false, false), (TOKEN, true, true)]
    {
        let hosts = Hosts::new();
        let members = [1, 2].map(|id| (id, format!("{OTHER_HOST}:{id}")));
        let nodes = members.clone().map(|(id, address)| {
            let admin = Admin::new().tokens([token]);
            let admin = if is_opted_out { admin.allow_plain_text() } else { admin };
            let builder = hosts.builder(id).address(address).members(members.clone());
            Node::<Counter>::start_with(builder, admin)
        });
        settle(&nodes);
        let client = Client::anonymous(&nodes[0].endpoint);
        let client = client.with_authorization(&format!("Bearer {token}"));
        let frames = client.get("/dashboard/frames").lines();
        let mut frames = frames.filter(|line| line.contains(r#""id":"2""#));
        let has_report = |frame: String| !frame.contains(r#""is_inferred":true"#);
        if is_read {
            until("both members report", || frames.next().is_some_and(has_report));
        } else {
            assert!(!frames.take(20).any(has_report));
        }
    }
}

#[test]
fn secret_is_rejected_as_the_tls_of_an_endpoint() {
    let hosts = Hosts::new();
    let admin = admin().tls(Tls::from_secrets([FIRST]));
    let served = admin.serve_on(hosts.initial::<Counter>(1, 1), listen().0);
    assert!(matches!(served, Err(ServeError::SecretAsTls)));
}
