//! The data directories and backups of earlier releases, which `testing/fixtures/README.md`
//! describes.

use std::fs;

use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::{AuthRoleAddRequest, AuthRoleListRequest};
use littleraft_test_support::fixtures::{pack_files, release_text, release_texts, unpack_files};

use crate::backup::restore;
use crate::common::seeded::SeededServer;
use crate::common::temp_dir;
use crate::common::timeouts::block_on;
use crate::ctl::{after, rejected, retry};

/// The directory of a member that was killed, with keys, a lease and a role, and its backup.
fn fixture() -> String {
    let mut server = SeededServer::running();
    let url = server.0.client_url.clone();
    let dir = temp_dir();
    retry(&url, &["lease", "grant", "1000000000"]);
    let role = AuthRoleAddRequest { name: "reader".into() };
    block_on(async { AuthClient::new(server.0.channel().await).role_add(role).await }).unwrap();
    retry(&url, &["snapshot", "save", &dir.path().join("backup").display().to_string()]);
    server.0.kill();
    // The server generates another private key, so none needs to be committed.
    fs::remove_file(server.data().join("token.key")).unwrap();
    fs::rename(server.data(), dir.path().join("data")).unwrap();
    pack_files(dir.path())
}

fn assert_has_everything(server: &mut SeededServer) {
    server.assert_recovers();
    assert!(retry(&server.0.client_url, &["lease", "list"]).starts_with("found 1 leases"));
    let roles = block_on(async {
        AuthClient::new(server.0.channel().await).role_list(AuthRoleListRequest {}).await
    });
    assert_eq!(roles.unwrap().into_inner().roles, ["reader"]);
}

/// Kills the server, and removes its data directory and its member file.
fn replace_host(server: &mut SeededServer) {
    server.0.kill();
    let data = server.data();
    fs::remove_dir_all(&data).unwrap();
    let member_file = data.with_extension("member");
    if member_file.exists() {
        fs::remove_file(member_file).unwrap();
    }
}

#[test]
fn data_directories_and_backups_are_readable() {
    for fixture in release_texts("server", fixture) {
        let mut server = SeededServer::running();
        replace_host(&mut server);
        let dir = server.0.dir.path().to_owned();
        unpack_files(&fixture, &dir);
        assert_has_everything(&mut server);

        replace_host(&mut server);
        server.0.set_flag("--name", "default");
        let (code, _, error) = restore(&dir.join("backup").display().to_string(), &server.0);
        assert_eq!(code, Some(0), "{error}");
        assert_has_everything(&mut server);
    }
}

/// Starts the server, and checks everything that `testing/upgrade/write-fixtures` has written.
fn assert_has_written_data(server: &mut SeededServer) {
    server.0.restart();
    let url = &server.0.client_url;
    let run = |line: &str| retry(url, &line.split(' ').collect::<Vec<_>>());
    let reject = |line: &str, reason| rejected(url, &line.split(' ').collect::<Vec<_>>(), reason);
    let keys = run("--user alice:wonderland get key/ --prefix");
    assert_eq!(keys, "key/changed\nnew\nkey/last\nvalue\nkey/leased\nvalue\n");
    reject("--user alice:wonderland get private", "permission denied");
    reject("--user alice:wrong get key/last", "authentication failed");
    assert_eq!(run("--user root:secret get private"), "private\nvalue\n");

    let leases = run("--user root:secret lease list");
    let lease = leases.strip_prefix("found 1 leases\n").expect("lease should exist").trim();
    let lease = run(&format!("--user root:secret lease timetolive {lease} --keys"));
    assert_eq!(after(&lease, "attached keys"), "([key/leased])");
    assert_eq!(run("--user root:secret put key/new value"), "OK\n");
}

fn unpacked(release: &str) -> SeededServer {
    let mut server = SeededServer::running();
    replace_host(&mut server);
    unpack_files(&release_text(release, "killed-server"), server.0.dir.path());
    server
}

fn open_killed_server(release: &str) {
    let mut server = unpacked(release);
    assert_has_written_data(&mut server);
    server.0.kill();
    server.0.restart();
    let url = &server.0.client_url;
    let get = |key, revision| ["--user", "root:secret", "get", key, "--rev", revision];
    assert_eq!(retry(url, &get("key/new", "0")), "key/new\nvalue\n");
    assert_eq!(retry(url, &get("key/changed", "3")), "key/changed\nold\n");
    assert_eq!(retry(url, &get("key/deleted", "5")), "key/deleted\nvalue\n");
    rejected(url, &get("key/changed", "2"), "has been compacted");
}

fn restore_killed_server(release: &str) {
    let mut server = unpacked(release);
    replace_host(&mut server);
    server.0.set_flag("--name", "default");
    let backup = server.0.dir.path().join("backup");
    let (code, _, error) = restore(&backup.display().to_string(), &server.0);
    assert_eq!(code, Some(0), "{error}");
    assert_has_written_data(&mut server);
}

#[test]
fn killed_server_of_0_4_0_opens() {
    open_killed_server("0.4.0");
}

#[test]
fn killed_server_of_0_3_0_opens() {
    open_killed_server("0.3.0");
}

#[test]
fn killed_server_of_format_12_opens() {
    open_killed_server("format-12");
}

#[test]
fn backup_of_0_4_0_is_restored() {
    restore_killed_server("0.4.0");
}

#[test]
fn backup_of_0_3_0_is_restored() {
    restore_killed_server("0.3.0");
}

#[test]
fn backup_of_format_12_is_restored() {
    restore_killed_server("format-12");
}
