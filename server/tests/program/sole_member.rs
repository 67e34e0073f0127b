//! A single server whose peer URL or token changes, which is common in containers.

use std::fs;

use crate::backup::restore;
use crate::common::{Server, free_url, temp_dir};
use crate::ctl::{members, rejected, retry};
use crate::rejoining::{
    NEEDS_OPERATOR, TIMING, assert_has, assert_rejoins, await_voters, detach_volume, exit_code,
    peer_url, put,
};

const TOKEN: [&str; 2] = ["--initial-cluster-token", "production"];

fn single() -> Server {
    let server = Server::single_with(&[&TIMING[..], &["--name", "default"]].concat());
    put(&server, "key");
    server
}

/// Sets the URL that the server advertises at its next start.
fn advertise(server: &mut Server, url: &str) {
    server.set_flag("--initial-advertise-peer-urls", url);
    server.set_flag("--initial-cluster", &format!("default={url}"));
}

/// Restarts the server with a new peer URL and a token.
fn move_with_token(server: &mut Server) {
    let url = free_url();
    advertise(server, &url);
    server.set_flag("--listen-peer-urls", &url);
    server.set_flag(TOKEN[0], TOKEN[1]);
    server.restart();
    assert_has(server, "key");
    assert!(members(&server.client_url)[0].contains(&url));
}

/// Adds two members with the token, and restarts all three.
fn grow_and_restart(first: Server) -> Vec<Server> {
    let url = peer_url(&first);
    let mut servers = vec![first];
    for name in ["two", "three"] {
        let flags = [&TIMING[..], &TOKEN].concat();
        servers.push(Server::joining_with(name, &free_url(), &url, &flags));
        servers.iter().for_each(|server| await_voters(server, servers.len()));
    }
    servers.iter_mut().for_each(Server::kill);
    servers.iter_mut().for_each(Server::restart);
    servers.iter().for_each(|server| await_voters(server, 3));
    servers
}

/// Deletes the first member's data, and starts it with the flags of a single server.
fn replace_first_disk(servers: &mut [Server]) {
    servers[0].kill();
    fs::remove_dir_all(servers[0].flag("--data-dir")).expect("directory should exist");
    servers[0].restart();
    assert_rejoins(servers, 0);
}

/// Replaces the first member's volume, and starts it with a list of all members.
fn rejoin_first(servers: &mut [Server]) {
    detach_volume(&mut servers[0]);
    let entry = |(name, server): (&str, &Server)| format!("{name}={}", peer_url(server));
    let all: Vec<_> = ["default", "two", "three"].into_iter().zip(&*servers).map(entry).collect();
    servers[0].set_flag("--initial-cluster", &all.join(","));
    servers[0].restart();
    assert_rejoins(servers, 0);
}

#[test]
fn wildcard_peer_url_is_accepted_until_a_member_is_added() {
    let mut first = single();
    detach_volume(&mut first);
    let wildcard = peer_url(&first).replace("127.0.0.1", "0.0.0.0");
    advertise(&mut first, &wildcard);
    first.restart();
    put(&first, "key");
    let add = ["member", "add", "two", "--learner", "--peer-urls", &free_url()];
    rejected(&first.client_url, &add, "wildcard address");

    move_with_token(&mut first);
    replace_first_disk(&mut grow_and_restart(first));
}

#[test]
fn new_peer_url_and_token_are_recorded() {
    let mut first = single();
    move_with_token(&mut first);
    replace_first_disk(&mut grow_and_restart(first));
}

/// The member derives another ID from its new URL.
#[test]
fn duplicate_cluster_at_the_new_peer_url_stops() {
    let mut first = single();
    move_with_token(&mut first);
    let mut servers = grow_and_restart(first);
    servers.iter_mut().for_each(Server::kill);
    detach_volume(&mut servers[0]);
    servers[0].restart();
    put(&servers[0], "duplicate");
    servers[1..].iter_mut().for_each(Server::restart);
    assert_eq!(exit_code(&mut servers[0]), NEEDS_OPERATOR);
    rejoin_first(&mut servers);
}

#[test]
fn member_restored_without_a_token_starts_with_one() {
    let mut first = single();
    let dir = temp_dir();
    let file = dir.path().join("backup").display().to_string();
    retry(&first.client_url, &["snapshot", "save", &file]);
    detach_volume(&mut first);
    assert_eq!(restore(&file, &first).0, Some(0));
    move_with_token(&mut first);
    rejoin_first(&mut grow_and_restart(first));
}

#[test]
fn outdated_flags_do_not_undo_member_update() {
    let mut server = single();
    let row = members(&server.client_url).remove(0);
    let (id, _) = row.split_once(", ").expect("row should start with the ID");
    let url = free_url();
    retry(&server.client_url, &["member", "update", id, "--peer-urls", &url]);
    server.restart();
    put(&server, "after the restart");
    assert!(members(&server.client_url)[0].contains(&url));
}
