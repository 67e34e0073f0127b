use std::fs;

use littleraft_test_support::saved_forms;

use super::*;

/// Reads a file, and rejects the unsupported settings as `serve` does.
fn load(bytes: impl AsRef<[u8]>) -> Result<ServeArgs, String> {
    let file = tempfile::NamedTempFile::new().expect("temp dir should be writable");
    fs::write(&file, bytes).expect("file should be writable");
    let args = read(file.path()).map_err(|error| error.to_string())?;
    args.unused.warnings().map_err(|error| error.to_string())?;
    Ok(args)
}

#[track_caller]
fn assert_same(bytes: impl AsRef<[u8]>, expected: &str) {
    let expected = load(expected).expect("file should be valid");
    let text = String::from_utf8_lossy(bytes.as_ref());
    assert_eq!(format!("{:?}", load(&bytes).expect(&text)), format!("{expected:?}"), "{text}");
}

#[track_caller]
fn assert_rejected(bytes: impl AsRef<[u8]>, reason: &str) {
    let error = load(bytes).map(drop).expect_err(reason);
    assert!(error.contains(reason), "{error}");
}

#[test]
fn keys_and_sections_match_etcd() {
    let text = "
name: 'db1'
data-dir:
heartbeat-interval: 100
election-timeout: 1000
listen-client-urls: http://localhost:1,http://localhost:2
watch-progress-notify-interval: 60000000000
initial-cluster-token: 42
witness: false
client-transport-security:
  cert-file: client.pem
  key-file: client.key
  trusted-ca-file: ca.pem
  allowed-cn: [ann, bob]
peer-transport-security:
  cert-file: peer.pem
  key-file: peer.key
  trusted-ca-file: ca.pem
  client-cert-file: dial.pem
  client-key-file: dial.key
";
    let args = load(text).expect("file should be valid");
    assert_eq!(args.member.name, "db1");
    assert_eq!(args.data_dir, None);
    assert_eq!((args.heartbeat_interval, args.election_timeout), (100, 1000));
    assert_eq!(args.listen_client_urls, "http://localhost:1,http://localhost:2");
    assert_eq!(args.watch_progress_notify_interval.as_secs(), 60);
    assert_eq!(args.member.initial_cluster_token, "42");
    assert!(!args.witness);
    let client = args.client_certificates;
    assert_eq!(client.key_file, Some("client.key".into()));
    assert_eq!(client.client_cert_allowed_cn, Some("ann,bob".into()));
    let peer = args.peer_certificates;
    assert_eq!(peer.peer_trusted_ca_file, Some("ca.pem".into()));
    assert_eq!(peer.peer_client_key_file, Some("dial.key".into()));
}

/// A template has failed, or a copy was interrupted.
#[test]
fn file_without_settings_is_rejected() {
    for text in ["", "\n# name: one\n", "---\n", "{}"] {
        let error = load(text).expect_err(text).to_string();
        assert!(error.contains("has no settings"), "{error}");
    }
}

#[test]
fn sample_is_the_same_in_each_saved_form() {
    let sample = include_str!("sample.yml");
    let args = load(sample).expect("sample should be valid");
    assert_eq!(args.data_dir, Some("/var/lib/store".into()));
    assert!(args.client_certificates.client_cert_auth);
    let (_comment, without_comment) = sample.split_once('\n').expect("sample should have lines");
    for (_, bytes) in [sample, without_comment].into_iter().flat_map(saved_forms) {
        assert_same(bytes, sample);
    }
}

#[test]
fn first_key_may_follow_a_bom() {
    assert_same("\u{feff}data-dir: store", "data-dir: store");
}

#[test]
fn undecodable_file_is_rejected() {
    assert_rejected(b"data-dir: z\xfcrich", "UTF-8");
    // UTF-16 without a BOM, and what a crash can leave.
    for bytes in [&b"\0n\0a\0m\0e\0:\0 \0a"[..], b"n\0a\0m\0e\0:\0 \0a\0", b"name: a\n\0\0\0"] {
        assert_rejected(bytes, "--config-file");
    }
}

#[test]
fn keys_may_have_any_letter_case() {
    let text = "Data-Dir: store
CLIENT-TRANSPORT-SECURITY: {Client-Cert-Auth: true, Trusted-CA-File: ca}";
    assert_same(text, &text.to_lowercase());
}

#[test]
fn merge_keys_are_expanded() {
    assert_same(
        "client-transport-security: &tls {cert-file: a, key-file: b, trusted-ca-file: c}
peer-transport-security: {key-file: own, <<: *tls}",
        "client-transport-security: {cert-file: a, key-file: b, trusted-ca-file: c}
peer-transport-security: {cert-file: a, key-file: own, trusted-ca-file: c}",
    );
}

#[test]
fn booleans_may_be_yes_and_no() {
    assert_same(
        "force-new-cluster: no\nwitness: Yes\nauto-tls: on\nself-healing: OFF\npre-vote: y",
        "witness: true\nauto-tls: true\nself-healing: false",
    );
    assert_rejected("force-new-cluster: yes", "little-raft recover");
}

#[test]
fn text_that_resembles_another_type_is_kept_or_rejected() {
    let args = load("name: no\nproxy: off").expect("file should be valid");
    assert_eq!(args.member.name, "no");
    assert_rejected("name: 1.10", "quotes");
}

#[test]
fn numbers_are_spelled_as_in_etcd() {
    for number in ["10_000", "0x2710", "023420", "0o23420", "+10000", "1e4", "1.0e+04", "10000.0"] {
        assert_same(format!("quota-backend-bytes: {number}"), "quota-backend-bytes: 10000");
    }
    assert_same("quota-backend-bytes: 8.589934592e+09", "quota-backend-bytes: 8589934592");
    assert_rejected("quota-backend-bytes: 1.5", "--quota-backend-bytes");
}

#[test]
fn number_is_a_duration_in_nanoseconds() {
    for key in ["watch-progress-notify-interval", "experimental-watch-progress-notify-interval"] {
        for number in ["5000000000", "5e9"] {
            assert_same(format!("{key}: {number}"), &format!("{key}: 5s"));
        }
    }
}

#[test]
fn unknown_key_is_rejected() {
    assert_rejected("nmae: db2", "unknown setting \"nmae\"; did you mean name?");
    assert_rejected("data_dir: store", "did you mean data-dir?");
    assert_rejected("client-transport-security: {cert-auth: true}", "unknown setting");
    assert_rejected("config-file: other.yml", "unknown setting");
}

#[test]
fn setting_that_another_would_replace_is_rejected() {
    assert_rejected("name: a\nname: b", "name");
    assert_rejected("name: a\nName: b", "multiple times");
    assert_rejected("auto-tls: true\nclient-transport-security: {auto-tls: false}", "multiple");
}

#[test]
fn second_document_is_rejected() {
    assert_rejected("name: a\n---\ndata-dir: store", "document");
    assert_same("---\nname: a\n---\n", "name: a");
}

#[test]
fn discovery_is_rejected() {
    for section in ["{token: t, endpoints: [http://a:1]}", "{client: {endpoints: [http://a:1]}}"] {
        assert_rejected(format!("discovery-config: {section}"), "discovery is not supported");
    }
}

#[test]
fn harmless_keys_of_etcd_are_ignored() {
    for text in [
        "discovery-config: {token: '', client: {endpoints: [], dial-timeout: 2000000000}}",
        "socket-options: {reuse-port: false, reuse-address: false}",
        "client-transport-security: {skip-client-san-verification: false}",
        "experimental-snapshot-catch-up-entries: 5000",
        "next-cluster-version-compatible: true",
    ] {
        load(text).expect(text);
    }
}

#[test]
fn invalid_file_reports_the_reason() {
    for (text, reason) in [
        ("just text", "expected a mapping"),
        ("name: [", "line"),
        ("name: {a: b}", "name must be a value"),
        ("peer-transport-security: 1", "peer-transport-security must be a mapping"),
        ("heartbeat-interval: soon", "invalid value 'soon' for '--heartbeat-interval"),
        ("witness: maybe", "value 'maybe' for '--witness"),
        ("client-transport-security: {cert-file: a}", "not provided: --key-file"),
    ] {
        assert_rejected(text, reason);
    }
    let missing = read(Path::new("/nonexistent")).expect_err("file should not exist");
    assert!(missing.to_string().contains("No such file"), "{missing}");
}
