//! The output of the program's own commands where it differs from etcdctl's: help texts, and the reason why there is no
//! answer.

use std::io::Read;
use std::net::TcpListener;

use crate::common::Server;
use crate::ctl::{ctl, soon, text};

#[test]
fn help_lists_what_a_command_heeds() {
    for (command, own) in [
        ("serve", "--listen-client-urls"),
        ("recover", "--accept-data-loss"),
        ("demo", "--tour"),
        ("completion", "fish"),
        ("get", "--prefix"),
    ] {
        let help = text(&ctl(&[command, "--help"]).stdout);
        assert!(help.contains(own), "{help}");
        for flag in ["--endpoints", "--write-out", "--command-timeout", "--hex"] {
            assert_eq!(help.contains(flag), command == "get", "{flag}: {help}");
        }
    }
}

#[test]
fn keys_and_values_are_shown_in_hexadecimal() {
    let server = Server::ours();
    soon(&server.client_url, &["put", "key", "ÿ"]);
    let shown = soon(&server.client_url, &["get", "key", "--hex"]);
    assert_eq!(shown, "\\x6b\\x65\\x79\n\\xc3\\xbf\n");
    let shown = soon(&server.client_url, &["del", "--prev-kv", "key", "--hex"]);
    assert_eq!(shown, "1\n\\x6b\\x65\\x79\n\\xc3\\xbf\n");
}

/// A leader that is killed answers nothing, or ends the connection.
#[test]
fn a_change_of_members_without_an_answer_is_in_doubt() {
    for hangs_up in [false, true] {
        let server = TcpListener::bind("127.0.0.1:0").expect("there are free ports");
        let address = server.local_addr().expect("it is bound").to_string();
        let asked = std::thread::spawn(move || {
            let (mut client, _) = server.accept().expect("somebody comes");
            client.read_exact(&mut [0; 100]).expect("it asks");
            (!hangs_up).then_some(client)
        });
        let asks = ["--endpoints", &address, "--command-timeout=1s"];
        let add = ["member", "add", "x", "--peer-urls=http://h:1"];
        let said = text(&ctl(&[&asks[..], &add].concat()).stderr);
        drop(asked.join().expect("it was asked"));
        for doubt in ["it may or may not have been done", "`member list` tells"] {
            assert!(said.contains(doubt), "{said}");
        }
    }
}

#[test]
fn only_a_write_without_an_answer_is_in_doubt() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("there are free ports");
    let address = silent.local_addr().expect("it is bound").to_string();
    let asked = ["--endpoints", &address, "--command-timeout=200ms"];
    let get = ctl(&[&asked[..], &["get", "key"]].concat());
    let put = ctl(&[&asked[..], &["put", "key", "x"]].concat());
    let (get, put) = (text(&get.stderr), text(&put.stderr));
    assert!(get.contains("no answer in time"), "{get}");
    assert!(!get.contains("may or may not"), "{get}");
    assert!(put.contains("may or may not have been done"), "{put}");
}

/// A server that is just starting or ending accepts connections, too.
#[test]
fn a_read_goes_to_another_server_when_its_connection_breaks() {
    let breaks = TcpListener::bind("127.0.0.1:0").expect("there are free ports");
    let address = breaks.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for mut client in breaks.incoming().flatten() {
            // If the client is gone already, its connection has ended, too.
            drop(client.read_exact(&mut [0; 100]));
        }
    });
    let server = Server::ours();
    soon(&server.client_url, &["put", "key", "value"]);
    let both = format!("{address},{}", server.client_url);
    let got = ctl(&["--endpoints", &both, "get", "key"]);
    assert_eq!(text(&got.stdout), "key\nvalue\n", "{got:?}");
}
