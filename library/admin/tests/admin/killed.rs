//! The data that binaries of earlier commits have written. Its source is
//! `testing/upgrade/src/bin/fixture-writer.rs`.

use std::fs;

use littleraft::internal::{settings_hash, token_hash};
use littleraft::membership::ReplicaId;
use littleraft::request::{ProposeOptions, RequestId};
use littleraft_core::Member;
use littleraft_test_support::fixtures::release_text;
use littleraft_test_support::until_some;
use serde::de::DeserializeOwned;

use crate::fixture::account::Account;
use crate::fixture::diary::{Diary, Note};
use crate::fixture::machines::{App, Counter};
use crate::fixture::{Hosts, Node, address, admin, pin_leader, serve, settle, wait};
use crate::releases::unpacked;
use crate::restore::restore;

/// The admin port, the state, and each command of a session with its response.
type Service = (u16, Diary, Vec<(RequestId, Note, usize)>);

fn expected<T: DeserializeOwned>(hosts: &Hosts) -> T {
    serde_json::from_slice(&fs::read(hosts.path("expected")).unwrap()).unwrap()
}

fn with_id(id: RequestId) -> ProposeOptions {
    ProposeOptions::new().request_id(id)
}

/// Returns hosts on which replica 1 was restored from the backup in the fixture.
fn restored(release: &str, name: &str) -> Hosts {
    let hosts = unpacked(&release_text(release, name));
    hosts.wipe(1);
    hosts.run(&restore(1, 1)).text();
    hosts
}

/// Has no admin endpoint, which would announce another port.
fn start_diary(hosts: &Hosts) -> Node<Diary> {
    Node { replica: hosts.initial(1, 1).start(Diary::default).unwrap(), endpoint: String::new() }
}

/// Checks that the commands have their original indexes and times, and that the timer is
/// still pending, as it is for a minute after an outage, or has fired once.
fn assert_has_diary(node: &Node<Diary>, diary: &Diary) {
    let actual = wait(node.read(Diary::clone));
    let fired = Diary { deadline: None, timers: diary.timers + 1, ..diary.clone() };
    assert!([diary, &fired].contains(&&actual), "{actual:?}");
    assert_eq!(node.status().repair, None);
}

fn open_service(release: &str) {
    let hosts = unpacked(&release_text(release, "killed-service"));
    let (_, diary, requests): Service = expected(&hosts);
    // The second start reads what the first one has written.
    for _ in 0..2 {
        let node = start_diary(&hosts);
        for (id, note, response) in requests.clone() {
            assert_eq!(wait(node.propose_with(note, with_id(id))).response, response);
        }
        assert_has_diary(&node, &diary);
    }
}

fn keep_admin_port(release: &str) {
    let hosts = unpacked(&release_text(release, "killed-service"));
    let (port, ..): Service = expected(&hosts);
    let node = start_diary(&hosts);
    wait(node.read(|_| ()));
    let member = node.status().membership.member(node.id()).unwrap().clone();
    // Format 12 has the port in the metadata. An endpoint announces it again at each start.
    let expected = match release {
        "format-12" => (None, format!("admin={port}")),
        _ => (Some(port), String::new()),
    };
    assert_eq!((member.admin_port, member.metadata), expected);
}

/// The hash keeps a sole initial member from bootstrapping a second cluster after a disk loss.
#[test]
fn cluster_of_format_12_gets_the_current_settings_hash_and_excludes_0_3_0() {
    let hosts = unpacked(&release_text("format-12", "killed-service"));
    let node = start_diary(&hosts);
    let hash = settings_hash(token_hash(&hosts.config.token), &[Member::voter(1, address(1))]);
    node.await_status(|status| {
        let membership = status.stored_membership();
        (membership.settings_hash, membership.min_release) == (hash, Some((0, 4)))
    });
}

fn restore_service(release: &str) {
    let hosts = restored(release, "killed-service");
    let (_, diary, _): Service = expected(&hosts);
    assert_has_diary(&start_diary(&hosts), &diary);
}

fn start_account(hosts: &Hosts) -> Node<Account> {
    let (builder, endpoint) = serve(hosts.initial(1, 1), admin());
    Node { replica: builder.start_durable(Account::open).unwrap(), endpoint }
}

fn open_durable(release: &str) {
    let hosts = unpacked(&release_text(release, "killed-durable"));
    let (used, unused) = expected(&hosts);
    for _ in 0..2 {
        let node = start_account(&hosts);
        assert_eq!(wait(node.propose_with(40, with_id(used))).response, 40);
        assert_eq!(wait(node.propose_with(1, with_id(unused))).response, 43);
        assert_eq!((wait(node.read(|account| account.total)), node.status().repair), (43, None));
    }
}

fn restore_durable(release: &str) {
    let hosts = restored(release, "killed-durable");
    assert_eq!(wait(start_account(&hosts).propose(1)), 43);
}

/// Generates a module with each test for the fixtures in one directory.
macro_rules! tests {
    ($module:ident, $release:literal) => {
        mod $module {
            #[test]
            fn service_keeps_commands_timers_and_responses() {
                super::open_service($release);
            }

            #[test]
            fn member_keeps_its_admin_port() {
                super::keep_admin_port($release);
            }

            #[test]
            fn backup_of_a_service_is_restored() {
                super::restore_service($release);
            }

            #[test]
            fn durable_state_machine_keeps_its_state_and_sessions() {
                super::open_durable($release);
            }

            #[test]
            fn backup_of_a_durable_state_machine_is_restored() {
                super::restore_durable($release);
            }
        }
    };
}

tests!(format_12, "format-12");
tests!(release_0_3_0, "0.3.0");
tests!(release_0_4_0, "0.4.0");

/// Format 12 did not evict idle sessions. A member that did so while it replays the log would
/// reject the last command, which the members with a later snapshot apply.
#[test]
fn idle_session_of_format_12_is_kept_on_all_members() {
    const TOTAL: u64 = 1_003_720;
    let parts = (1..=6).map(|part| release_text("format-12", &format!("sessions-{part}")));
    let fixture: String = parts.collect();
    // The leader determines from which snapshot the new member starts.
    for leader in [1, 2, 3].map(ReplicaId) {
        let hosts = unpacked(&fixture);
        let (used, unused) = expected(&hosts);
        let mut nodes = Vec::from([1, 2, 3].map(|id| Node::<Counter>::start(hosts.initial(id, 3))));
        settle(&nodes);
        pin_leader(&nodes);
        until_some("the leader is set", || nodes[0].transfer_leadership(Some(leader)).wait().ok());
        nodes.push(Node::start(hosts.joining(4, 1)));
        wait(nodes[3].started());
        let totals =
            || nodes.iter().map(|node| wait(node.read(Counter::total))).collect::<Vec<_>>();
        assert_eq!(totals(), [TOTAL; 4]);

        wait(nodes[3].propose_with(1_000_000, with_id(used)));
        wait(nodes[3].propose_with(1, with_id(unused)));
        assert_eq!(totals(), [TOTAL + 1; 4]);
        assert!(nodes.iter().all(|node| node.status().repair.is_none()));
    }
}
