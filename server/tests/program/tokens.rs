//! Tests which servers can issue simple auth tokens, and which servers accept them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use littleraft_api::etcdserverpb::RangeRequest;
use littleraft_test_support::until;
use serde_json::json;
use tonic::{Code, Request};

use crate::accounts::{Accounts, ROOT};
use crate::common::timeouts::block_on;
use crate::common::{Server, temp_dir};
use crate::ctl::{ctl, retry};
use crate::transcript::CHEAP_PASSWORDS;

/// Returns a token for root issued by `server`.
fn authenticate(server: &Server) -> String {
    Accounts::at(&server.client_url).root_token()
}

/// Waits until `server` has caught up with the cluster, and returns `true` if it accepts `token`.
fn is_accepted(token: &str, server: &Server) -> bool {
    // Authentication performs a linearizable read.
    authenticate(server);
    let mut request = Request::new(RangeRequest {
        key: "key".into(),
        serializable: true,
        ..RangeRequest::default()
    });
    let token = token.parse().expect("value should be valid metadata");
    request.metadata_mut().insert("token", token);
    let response = block_on(async { server.kv().await.range(request).await });
    if let Err(status) = &response {
        assert_eq!(status.code(), Code::Unauthenticated, "{status}");
    }
    response.is_ok()
}

fn key_file(server: &Server) -> PathBuf {
    Path::new(&server.flag("--data-dir")).join("token.key")
}

/// Forges a token for root with `key`, copying the header of `genuine`.
fn forge_token(genuine: &str, algorithm: Algorithm, key: &EncodingKey) -> String {
    let header = Header {
        alg: algorithm,
        ..jsonwebtoken::decode_header(genuine).expect("token header should decode")
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.expect("clock should be after the Unix epoch").as_secs();
    let claims = json!({"username": "root", "revision": 1000, "iat": now});
    encode(&header, &claims, key).expect("signing should succeed")
}

/// Returns the bytes of a backup.
fn backup(server: &Server) -> Vec<u8> {
    let backup = server.dir.path().join("backup");
    let save = [ROOT, "snapshot", "save", &backup.to_string_lossy()];
    retry(&server.client_url, &save);
    fs::read(backup).expect("backup should be readable")
}

#[test]
fn backup_contains_data_and_hashes_but_no_passwords() {
    let server = Server::single_with(&CHEAP_PASSWORDS);
    retry(&server.client_url, &["put", "a-key", "its-value"]);
    Accounts::at(&server.client_url).enable_with_root();
    let backup = backup(&server);
    let backup = String::from_utf8_lossy(&backup);
    let output = ["a-key", "its-value", "root", "$2b$", "secret"].map(|text| backup.contains(text));
    assert_eq!(output, [true, true, true, true, false]);
}

#[test]
fn backup_contains_no_token_signing_key() {
    let server = Server::single_with(&CHEAP_PASSWORDS);
    Accounts::at(&server.client_url).enable_with_root();
    let genuine = authenticate(&server);
    let backup = backup(&server);
    let (signed, signature) = genuine.rsplit_once('.').expect("token should have a signature");
    for bytes in backup.windows(32) {
        for (algorithm, key) in keys_of(bytes) {
            let forged_signature = jsonwebtoken::crypto::sign(signed.as_bytes(), &key, algorithm);
            assert_ne!(forged_signature.expect("signing should succeed"), signature);
        }
    }
    // The backup contains the public key, which must not be accepted as an HMAC secret.
    let pem = fs::read_to_string(key_file(&server)).expect("token key should exist");
    let key = rcgen::KeyPair::from_pem(&pem).expect("key should parse");
    let public = EncodingKey::from_secret(key.public_key_raw()).expect("key should not be empty");
    let confused = forge_token(&genuine, Algorithm::HS256, &public);
    assert!(!is_accepted(&confused, &server));
}

/// Interprets 32 bytes as each possible kind of signing key.
fn keys_of(bytes: &[u8]) -> [(Algorithm, EncodingKey); 2] {
    const PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let private = EncodingKey::from_ed_der(&[PKCS8, bytes].concat());
    let shared = EncodingKey::from_secret(bytes).expect("key should not be empty");
    [(Algorithm::EdDSA, private), (Algorithm::HS256, shared)]
}

#[test]
fn token_is_valid_until_issuer_changes_key_or_is_removed() {
    let mut servers = Server::three_with(&CHEAP_PASSWORDS);
    Accounts::at(&servers[0].client_url).enable_with_root();
    let first = authenticate(&servers[0]);
    assert!(servers.iter().all(|server| is_accepted(&first, server)));
    servers[0].kill();
    assert!(is_accepted(&first, &servers[1]), "the token should be valid while its issuer is down");
    servers[0].restart();
    assert!(
        is_accepted(&first, &servers[0]),
        "the token should be valid after its issuer restarts"
    );

    servers[0].kill();
    fs::remove_file(key_file(&servers[0])).expect("token key should exist");
    servers[0].restart();
    let second = authenticate(&servers[0]);
    assert!(servers.iter().all(|server| !is_accepted(&first, server)));
    assert!(servers.iter().all(|server| is_accepted(&second, server)));

    let members = retry(&servers[1].client_url, &[ROOT, "member", "list"]);
    let row = members.lines().find(|row| row.contains("m0"));
    let id = row.and_then(|row| row.split(',').next());
    let remove = [ROOT, "member", "remove", id.expect("member should be listed")];
    let other_endpoint = ["--endpoints", &servers[1].client_url];
    until("the removal", || {
        ctl(&[&other_endpoint[..], &remove].concat());
        !retry(&servers[1].client_url, &[ROOT, "member", "list"]).contains("m0")
    });
    assert!(!is_accepted(&second, &servers[1]));
}

/// The token must be invalid even before its signer has published a new signing key.
#[test]
fn tokens_are_invalid_in_restored_cluster() {
    let mut servers = Server::three_with_elections(&CHEAP_PASSWORDS);
    Accounts::at(&servers[0].client_url).enable_with_root();
    let token = authenticate(&servers[2]);
    let dir = temp_dir();
    let backup = dir.path().join("backup").display().to_string();
    retry(&servers[2].client_url, &[ROOT, "snapshot", "save", &backup]);
    servers.iter_mut().for_each(Server::kill);
    // This limit keeps the signer from publishing anything.
    servers[2].set_flag("--max-request-bytes", "1");
    for server in &mut servers {
        fs::remove_dir_all(server.flag("--data-dir")).expect("path should exist");
        let flags = ["--name", "--initial-cluster", "--initial-advertise-peer-urls", "--data-dir"];
        let flags = flags.map(|flag| format!("{flag}={}", server.flag(flag)));
        let mut restore = vec!["snapshot", "restore", &backup];
        restore.extend(flags.iter().map(String::as_str));
        assert!(ctl(&restore).status.success());
        server.restart();
    }
    assert!(!is_accepted(&token, &servers[0]));
    assert!(is_accepted(&authenticate(&servers[1]), &servers[0]));
}

#[test]
fn disabling_authentication_invalidates_tokens() {
    let server = Server::single_with(&CHEAP_PASSWORDS);
    Accounts::at(&server.client_url).enable_with_root();
    let token = authenticate(&server);
    assert!(is_accepted(&token, &server));
    let accounts = Accounts::at(&server.client_url);
    accounts.disable();
    accounts.enable();
    assert!(!is_accepted(&token, &server));
}
