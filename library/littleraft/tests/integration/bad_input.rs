//! Tests for common operator mistakes in a running cluster. Each mistake must produce an actionable
//! error and leave the cluster unchanged.
#![cfg(feature = "tls-ring")]

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Sender, channel};
use std::thread;

use littleraft::Builder;
use littleraft::config::Tls;
use littleraft::membership::MemberChange;
use littleraft::request::ProposeOptions;
use littleraft::status::{Event, Status};
use littleraft_test_support::{Authority, Watchdog};
use tempfile::TempDir;

use crate::common::hosts::await_status;
use crate::common::{
    Journal, TIMEOUT, await_joined, await_start, members, request_id, stop, test_builder,
    test_config, timing, until_some, wait,
};

/// A test case: its name, an attempt that returns the error message, and a substring that the
/// message must contain.
type Row<'a> = (&'a str, &'a dyn Fn() -> String, &'a str);

#[test]
fn mistakes_return_helpful_errors_and_change_nothing() {
    let _watchdog = Watchdog::start();
    let dir = TempDir::new().unwrap();
    let other = TempDir::new().unwrap();
    let mut initial_members = members(4);
    let (_, fourth) = initial_members.pop().expect("member list should not be empty");
    let first = &initial_members[0].1;
    let third = &initial_members[2].1;
    let builder = |id: u64, dir: &TempDir| {
        let builder = test_builder::<Journal>(id).data_dir(dir.path().join(id.to_string()));
        builder.timing(timing())
    };
    let error = |builder: Builder<Journal>| {
        let started = builder.start(Journal::default).and_then(await_start).map(drop);
        started.expect_err("the attempt should fail").to_string()
    };
    // A replica that cannot determine whether the mistake is its own keeps trying.
    let joining_reason = |builder: Builder<Journal>, text: &str| {
        let replica = builder.start(Journal::default).expect("replica should start");
        let reason = |status: &Status| status.joining.as_ref().map(ToString::to_string);
        let status = await_status(&replica, |status| {
            reason(status).is_some_and(|reason| reason.contains(text))
        });
        stop([replica]);
        reason(&status).expect("replica should be joining")
    };
    let join = |id: u64, at: &str| builder(id, &other).join([at]).address(&fourth);

    let (sender, warnings) = channel::<String>();
    let cluster = [1, 2, 3].map(|id| {
        let initial_member = builder(id, &dir).members(initial_members.clone());
        let initial_member = initial_member.observer(forward_warnings(sender.clone()));
        initial_member.start(Journal::default).expect("replica should start")
    });
    cluster.iter().for_each(await_joined);
    wait(cluster[0].read(|_| ())).expect("read should succeed");
    let version = cluster[0].status().membership.version;
    let change = |change: MemberChange| {
        let changed = wait(cluster[0].change_members(change));
        changed.expect_err("the attempt should fail").to_string()
    };
    let unknown_session = request_id(999, 1);

    let rows: &[Row<'_>] = &[
        (
            "join with an id that is in use",
            &|| error(join(2, first)),
            "the cluster lists this replica id at",
        ),
        (
            "join with an address that is in use",
            &|| {
                // The reply goes to the member at that address, so only the leader can report the
                // mistake.
                let joiner = join(4, first).address(third).listen(&fourth);
                let joiner = joiner.start(Journal::default).expect("replica should start");
                let warning = until_some("a warning", || {
                    warnings.try_iter().find(|text| text.contains("cannot admit replica 4"))
                });
                stop([joiner]);
                warning
            },
            "the cluster lists replica 3 at this address",
        ),
        (
            "listen on a port that is in use",
            &|| error(join(4, first).address(third)),
            "the port is in use",
        ),
        (
            "join without an own address",
            &|| error(builder(4, &other).join([first])),
            "set its host:port",
        ),
        (
            "join cluster zero",
            &|| error(join(4, first).config(test_config(|config| config.cluster_id = Some(0)))),
            "`cluster_id` is zero",
        ),
        (
            "join a different cluster",
            &|| {
                joining_reason(
                    join(4, first).config(test_config(|config| config.cluster_id = Some(7))),
                    "another cluster",
                )
            },
            "has not admitted this replica",
        ),
        (
            "join an address with no listener",
            &|| joining_reason(join(4, "127.0.0.1:1"), "127.0.0.1:1"),
            "check that one is running",
        ),
        (
            "join a web server",
            &|| joining_reason(join(4, &web_server()), "127.0.0.1:"),
            "no member has replied",
        ),
        (
            "connect with another protocol version",
            &|| greet_as_version(99, first),
            "wire version 99",
        ),
        (
            "start a second replica in the same directory",
            &|| error(builder(1, &dir).members(initial_members.clone()).listen(&fourth)),
            "is in use by another running process",
        ),
        (
            "remove a non-member",
            &|| change(MemberChange::new().remove(9)),
            "replica 9 is not a member",
        ),
        (
            "add an id twice",
            &|| change(MemberChange::new().add(2, &fourth)),
            "replica 2 is already a member",
        ),
        (
            "add an address without a port",
            &|| change(MemberChange::new().add(4, "host")),
            "expected host:port",
        ),
        ("submit an empty change", &|| change(MemberChange::new()), "change is empty"),
        (
            "use an unknown session",
            &|| {
                let options = ProposeOptions::new().request_id(unknown_session);
                let proposed = wait(cluster[0].propose_with("x".into(), options));
                proposed.expect_err("the attempt should fail").to_string()
            },
            "check the state before retrying",
        ),
        ("connect without a certificate", &without_certificate, "the same TLS settings"),
    ];
    for (what, attempt, text) in rows {
        let message = attempt();
        assert!(message.contains(text), "{what}: unexpected error: {message}");
        assert_eq!(
            cluster[0].status().membership.version,
            version,
            "{what}: the membership changed"
        );
    }

    let commands = wait(cluster[0].read(|journal| journal.commands.len()));
    assert_eq!(commands, Ok(0));
    stop(cluster);
}

/// Starts a server that speaks HTTP, and returns its address.
fn web_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    let address = listener.local_addr().expect("listener should be bound").to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    address
}

/// Sends a handshake header with the given protocol version, and returns the response.
fn greet_as_version(version: u16, address: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("connect should succeed");
    let mut greeting = b"LRhi".to_vec();
    greeting.extend(version.to_le_bytes());
    greeting.extend(4_u16.to_le_bytes());
    greeting.extend([0; 4]);
    stream.set_read_timeout(Some(TIMEOUT)).expect("timeout should be valid");
    stream.write_all(&greeting).expect("write should succeed");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("replica should respond");
    String::from_utf8_lossy(&response).into_owned()
}

/// Joins a replica that requires TLS, without TLS, and returns the joiner's warning.
fn without_certificate() -> String {
    let dir = TempDir::new().unwrap();
    let members = members(2);
    let authority = Authority::new(dir.path());
    let own = authority.issue("own");
    let tls = Tls::from_files(own.certificate, own.key, authority.certificate());
    let replica = test_builder(1).members(members[..1].to_vec());
    let replica = replica.tls(tls);
    let replica =
        replica.data_dir(dir.path().join("1")).start(Journal::default).and_then(await_start);
    let replica = replica.expect("replica should start");
    wait(replica.read(|_| ())).expect("read should succeed");
    let joiner = test_builder(2).data_dir(dir.path().join("2"));
    let joiner = joiner.join([&members[0].1]).address(&members[1].1);
    let (sender, warnings) = channel::<String>();
    let joiner = joiner.observer(forward_warnings(sender));
    let joiner = joiner.start(Journal::default).expect("replica should start");
    let warning =
        until_some("a warning", || warnings.try_iter().find(|text| text.contains("(last error: ")));
    assert_eq!(replica.status().membership.members.len(), 1);
    stop([replica, joiner]);
    warning
}

fn forward_warnings(sender: Sender<String>) -> impl Fn(&Event) + Send + Sync + 'static {
    move |event| {
        if let Event::Warning(text) = event {
            // The test may have ended.
            let _ = sender.send(text.clone());
        }
    }
}
