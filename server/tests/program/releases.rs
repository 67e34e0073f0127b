//! The data directories and backups of earlier releases, which `testing/fixtures/README.md`
//! describes.

use std::fs;

use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::{AuthRoleAddRequest, AuthRoleListRequest};
use littleraft_test_support::fixtures::{pack_files, release_texts, unpack_files};

use crate::backup::restore;
use crate::common::seeded::SeededServer;
use crate::common::temp_dir;
use crate::common::timeouts::block_on;
use crate::ctl::retry;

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
