//! Client output that differs from etcdctl's: help texts and connection errors.

use std::io::Read;
use std::net::TcpListener;

use crate::common::Server;
use crate::ctl::{ctl, retry, text};

#[test]
fn help_lists_only_relevant_flags() {
    for (command, own_flag) in [
        ("serve", "--listen-client-urls"),
        ("recover", "--accept-data-loss"),
        ("completion", "fish"),
        ("get", "--prefix"),
    ] {
        let help = text(&ctl(&[command, "--help"]).stdout);
        assert!(help.contains(own_flag), "{help}");
        for flag in ["--endpoints", "--write-out", "--command-timeout", "--hex"] {
            assert_eq!(help.contains(flag), command == "get", "{flag}: {help}");
        }
    }
}

#[test]
fn hex_flag_prints_keys_and_values_in_hexadecimal() {
    let server = Server::single();
    retry(&server.client_url, &["put", "key", "ÿ"]);
    let output = retry(&server.client_url, &["get", "key", "--hex"]);
    assert_eq!(output, "\\x6b\\x65\\x79\n\\xc3\\xbf\n");
    let output = retry(&server.client_url, &["del", "--prev-kv", "key", "--hex"]);
    assert_eq!(output, "1\n\\x6b\\x65\\x79\n\\xc3\\xbf\n");
}

/// If the leader is killed during a request, the client's request either times out or fails because
/// the connection is closed.
#[test]
fn unanswered_membership_change_has_unknown_outcome() {
    for disconnects in [false, true] {
        let server = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
        let address = server.local_addr().expect("listener should have an address").to_string();
        let request = std::thread::spawn(move || {
            let (mut client, _) = server.accept().expect("client should connect");
            // On a busy host, the client may time out before it has sent its request.
            drop(client.read_exact(&mut [0; 100]));
            (!disconnects).then_some(client)
        });
        let flags = ["--endpoints", &address, "--command-timeout=1s"];
        let add = ["member", "add", "x", "--peer-urls=http://h:1"];
        let logged = text(&ctl(&[&flags[..], &add].concat()).stderr);
        drop(request.join().expect("server thread should not panic"));
        for hint in ["the outcome is unknown", "check with `member list`"] {
            assert!(logged.contains(hint), "{logged}");
        }
    }
}

#[test]
fn only_timed_out_writes_have_unknown_outcome() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    let address = silent.local_addr().expect("listener should have an address").to_string();
    let request = ["--endpoints", &address, "--command-timeout=200ms"];
    let get = ctl(&[&request[..], &["get", "key"]].concat());
    let put = ctl(&[&request[..], &["put", "key", "x"]].concat());
    let get = text(&get.stderr);
    let put = text(&put.stderr);
    assert!(get.contains("request timed out"), "{get}");
    assert!(!get.contains("the outcome is unknown"), "{get}");
    assert!(put.contains("the outcome is unknown"), "{put}");
}

/// Returns the address of a server that accepts each connection and then closes it, as one that is
/// starting or shutting down may do.
fn closing_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    let address = listener.local_addr().expect("listener should have an address");
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            // Ignore errors, because the connection is closed either way.
            drop(client.read_exact(&mut [0; 100]));
        }
    });
    address.to_string()
}

#[test]
fn write_has_unknown_outcome_when_connection_breaks() {
    let address = closing_server();
    for write in [&["put", "key", "x"][..], &["lease", "revoke", "1"]] {
        let logged = text(&ctl(&[&["--endpoints", &address], write].concat()).stderr);
        assert!(logged.trim_end().ends_with("the outcome is unknown"), "{logged}");
    }
}

#[test]
fn write_is_not_sent_if_authentication_times_out() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    let address = silent.local_addr().expect("listener should have an address").to_string();
    let flags = ["--endpoints", &address, "--command-timeout=200ms", "--user=name:password"];
    let logged = text(&ctl(&[&flags[..], &["put", "key", "x"]].concat()).stderr);
    assert!(logged.contains("no endpoint can serve the request"), "{logged}");
}

#[test]
fn read_fails_over_when_connection_breaks() {
    let address = closing_server();
    let server = Server::single();
    retry(&server.client_url, &["put", "key", "value"]);
    let both = format!("{address},{}", server.client_url);
    let output = ctl(&["--endpoints", &both, "get", "key"]);
    assert_eq!(text(&output.stdout), "key\nvalue\n", "{output:?}");
}
