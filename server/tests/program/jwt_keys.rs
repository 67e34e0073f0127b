//! Tests `--auth-token=jwt` with the key formats that OpenSSL writes.

use std::process::Command;

use littleraft_test_support::skipped;
use tempfile::TempDir;

use crate::accounts::{Accounts, ROOT};
use crate::common::{Server, free_url, temp_dir};
use crate::ctl::{ctl, retry};
use crate::transcript::CHEAP_PASSWORDS;

/// Runs `openssl` in `dir`, and returns whether it succeeded.
fn openssl(dir: &TempDir, args: &str) -> bool {
    let mut command = Command::new("openssl");
    let output = command.current_dir(dir.path()).args(args.split(' ')).output();
    output.is_ok_and(|output| output.status.success())
}

/// Checks that the key that `generate` writes is accepted for `method`, with and without its public
/// key, and is rejected for `other_method`.
fn check_key(generate: &str, method: &str, other_method: &str) {
    let dir = temp_dir();
    if !openssl(&dir, generate) {
        return skipped("OpenSSL 3 is not installed");
    }
    assert!(openssl(&dir, "pkey -in private -pubout -out public"));
    let dir = dir.path().display();
    let flag = |method| format!("--auth-token=jwt,sign-method={method},priv-key={dir}/private");
    for public in [String::new(), format!(",pub-key={dir}/public")] {
        let valid = flag(method) + &public;
        let server = Server::single_with(&[&CHEAP_PASSWORDS[..], &[&valid]].concat());
        Accounts::at(&server.client_url).enable_with_root();
        retry(&server.client_url, &[ROOT, "put", "key", "value"]);

        let output = ctl(&[
            "serve",
            &format!("--data-dir={dir}/data"),
            &format!("--listen-client-urls={}", free_url()),
            &format!("--listen-peer-urls={}", free_url()),
            &(flag(other_method) + &public),
        ]);
        let error = String::from_utf8_lossy(&output.stderr);
        let expected = format!("contains no valid {other_method} key");
        assert!(error.contains(&expected), "{error}");
    }
}

#[test]
fn pkcs1_key_signs_tokens() {
    check_key("genrsa -traditional -out private 2048", "RS256", "ES256");
}

#[test]
fn sec1_key_signs_tokens() {
    let generate = "ecparam -genkey -name prime256v1 -noout -out private";
    check_key(generate, "ES256", "ES384");
}

#[test]
fn sec1_key_after_curve_parameters_signs_tokens() {
    let generate = "ecparam -genkey -name secp384r1 -out private";
    check_key(generate, "ES384", "RS256");
}

#[test]
fn pkcs8_key_signs_tokens() {
    check_key("genpkey -algorithm ed25519 -out private", "EdDSA", "ES256");
}

#[test]
fn short_rsa_key_is_rejected() {
    let dir = temp_dir();
    if !openssl(&dir, "genrsa -out private 1024") {
        return skipped("OpenSSL 3 is not installed");
    }
    assert!(openssl(&dir, "pkey -in private -pubout -out public"));
    let dir = dir.path().display();
    let output = ctl(&[
        "serve",
        &format!("--data-dir={dir}/data"),
        &format!("--listen-client-urls={}", free_url()),
        &format!("--listen-peer-urls={}", free_url()),
        &format!("--auth-token=jwt,sign-method=RS256,pub-key={dir}/public"),
    ]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("fewer than 2048 bits"), "{error}");
}
