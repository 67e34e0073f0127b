use clap::Parser;

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    serve: ServeArgs,
}

fn config(flags: &[&str]) -> Result<Config, ConfigError> {
    let line = Line::parse_from([&["serve"], flags].concat());
    Config::new(&line.serve)
}

#[test]
fn defaults_are_one_member_on_etcd_ports() {
    let config = config(&[]).unwrap();
    assert_eq!(config.initial_members.len(), 1);
    let port = config.client_ports[0].address.to_string();
    assert_eq!(port, "127.0.0.1:2379");
    assert_eq!(config.data_dir, PathBuf::from("default.little-raft"));
    assert_eq!(config.quota_bytes, 2 << 30);
    assert_eq!(config.id, config.initial_members[0].id);
}

#[test]
fn member_id_is_stable_and_independent_of_token() {
    let one = config(&[]).unwrap();
    assert_eq!(format!("{:016x}", one.id.0), "ca2a671d4e546bdf");
    let other = config(&["--initial-cluster-token", "other"]).unwrap();
    assert_eq!(one.id, other.id);
}

#[test]
fn out_of_range_limit_is_clamped_or_defaulted() {
    let with = |flags: &[&str]| config(flags).expect("any number should be accepted");
    let none = with(&["--max-request-bytes=0", "--auth-token-ttl=0"]);
    assert_eq!(none.max_request_bytes, 1_572_864);
    assert_eq!(none.auth_token_ttl, Duration::from_secs(300));
    let largest = with(&["--max-request-bytes=4294967296"]);
    assert_eq!(largest.max_request_bytes, 16 << 20);
}

#[test]
fn checkpoint_gate_accepts_go_booleans_and_reports_other_values() {
    for (gate, is_enabled, warnings) in [
        ("LeaseCheckpoint=True", true, 0),
        ("LeaseCheckpoint = 1", true, 0),
        ("LeaseCheckpoint=true,LeaseCheckpoint=F", false, 0),
        ("LeaseCheckpoint=true,LeaseCheckpointPersist=true", true, 0),
        ("LeaseCheckpoint=yes", false, 1),
        ("LeaseCheckpoint=true,Other=true", true, 1),
    ] {
        let line = Line::parse_from(["serve", "--feature-gates", gate]);
        let flags = line.serve.unused;
        assert_eq!(flags.checkpoints_leases, is_enabled, "{gate}");
        assert_eq!(flags.warnings().unwrap().len(), warnings, "{gate}");
    }
}

#[test]
fn client_url_can_be_a_unix_socket() {
    let urls = "--listen-client-urls=unix:///run/db.sock,http://localhost:1,unix://db:2379";
    let config = config(&[urls]).expect("flags should be valid");
    let addresses = config.client_ports.iter().map(|port| port.address.to_string());
    let expected = ["unix:///run/db.sock", "127.0.0.1:1", "unix://db:2379"];
    assert_eq!(addresses.collect::<Vec<_>>(), expected);
    assert_eq!(config.client_urls[0], "unix:///run/db.sock");
}

/// If the ID depended on the URL scheme, an existing cluster could not migrate to TLS.
#[test]
fn member_id_is_independent_of_tls() {
    assert_eq!(replica_id("https://h:1"), replica_id("http://h:1"));
}

#[test]
fn equivalent_addresses_yield_the_same_id() {
    for (canonical, other) in [
        ("http://[::1]:1", "http://[0:0:0:0:0:0:0:01]:1"),
        ("http://[fe80::a]:1", "http://[FE80::A]:01/"),
        ("http://db.example:1", "HTTPS://DB.Example.:01"),
    ] {
        assert_eq!(replica_id(canonical), replica_id(other), "{other}");
    }
    let duplicate =
        config(&["--initial-cluster=default=http://localhost:2380,b=http://h:1,c=http://H:01"]);
    assert!(matches!(duplicate, Err(ConfigError::Duplicate { .. })));
}

#[test]
fn id_comes_from_initial_cluster_when_own_url_is_equivalent() {
    let with = |listed: &str, own: &str| {
        let listed = format!("--initial-cluster=default={listed}");
        config(&[&listed, "--initial-advertise-peer-urls", own])
    };
    for (listed, own) in [
        ("http://[0:0:0:0:0:0:0:1]:1", "HTTP://[::1]:1"),
        ("http://localhost:1", "http://127.0.0.1:1"),
        ("http://127.0.0.1:1", "http://[::ffff:127.0.0.1]:1"),
    ] {
        assert_eq!(with(listed, own).expect(own).id, replica_id(listed));
    }
    for own in ["http://127.0.0.1:2", "http://127.0.0.2:1"] {
        let other = with("http://localhost:1", own);
        assert!(matches!(other, Err(ConfigError::PeerUrlMismatch { .. })));
    }
}

#[test]
fn duplicate_listen_address_is_bound_once() {
    let config = config(&[
        "--listen-peer-urls=http://localhost:1,http://127.0.0.1:1",
        "--listen-client-urls=http://[::1]:2,http://[0::1]:2",
    ]);
    let config = config.expect("flags should be valid");
    assert_eq!((config.peer_addresses.len(), config.client_ports.len()), (1, 1));
}

#[test]
fn peer_ca_with_auto_tls_is_rejected() {
    let rejected = config(&["--peer-auto-tls", "--peer-trusted-ca-file=ca.pem"]);
    assert_eq!(rejected.err(), Some(ConfigError::UnusedAuthority));
}

#[test]
fn extra_commas_are_ignored() {
    let config = config(&[
        "--initial-cluster=default=http://localhost:2380/, b=http://h:1,",
        "--listen-client-urls=http://localhost:1,,http://localhost:2,",
        "--listen-peer-urls=http://localhost:2380,",
        "--initial-advertise-peer-urls=http://localhost:2380,",
    ]);
    let config = config.expect("flags should be valid");
    assert_eq!(config.initial_members.len(), 2);
    assert_eq!(config.client_urls, ["http://localhost:1", "http://localhost:2"]);
}

/// `member add` prints an empty name for a member that hasn't started.
#[test]
fn unstarted_members_may_have_no_name() {
    let all = "a=http://h:1,=http://h:2,=http://h:3,d=http://h:4";
    let flags = ["--name", "d", "--initial-cluster-state", "existing"];
    let peer = ["--initial-advertise-peer-urls", "http://h:4"];
    let config = config(&[&flags[..], &peer, &["--initial-cluster", all]].concat());
    assert_eq!(config.expect("flags should be valid").initial_members.len(), 4);
}

#[test]
fn initial_witnesses_are_needed_only_for_bootstrap() {
    let initial_members =
        ["--initial-cluster", "default=http://localhost:2380,b=http://h:1,c=http://h:2"];
    let with = |flags: &[&str]| config(&[&initial_members, flags].concat()).unwrap();
    let config = with(&["--initial-witnesses", "b, c"]);
    let is_witness = |member: &InitialMember| member.is_witness == (member.name != "default");
    assert!(config.initial_members.iter().all(is_witness) && !config.is_witness);
    assert!(with(&["--initial-witnesses", "default", "--witness"]).is_witness);
    // A joining member does not need `--initial-witnesses`.
    assert!(with(&["--initial-cluster-state", "existing", "--witness"]).is_witness);
}

#[test]
fn invalid_flags_report_the_reason() {
    let members = "a=http://h1:2380,b=http://h2:2380";
    let cases: &[(&[&str], &str)] = &[
        (&["--initial-cluster", members], "no entry for --name \"default\" (members: "),
        (
            &["--name", "a", "--initial-cluster", members],
            "has a=http://h1:2380, but --initial-advertise-peer-urls",
        ),
        (&["--initial-cluster", "a"], "\"a\" is not of the form"),
        (&["--initial-cluster", "a=http://h:1,a=http://h:2"], "a is listed twice"),
        (
            &["--name", "c", "--initial-cluster", "a=http://h:1,b=http://h:1"],
            "http://h:1 is listed twice",
        ),
        (
            &["--listen-client-urls", "localhost:2379"],
            "--listen-client-urls: \"localhost:2379\" is not a valid URL",
        ),
        (&["--listen-client-urls", "http://localhost"], "is not a valid URL"),
        (&["--listen-client-urls", ","], "is not a valid URL"),
        (&["--listen-client-urls", "unix://"], "is not a valid URL"),
        (&["--listen-client-urls", "unixs://db.sock"], "requires a certificate; set --cert-file"),
        (&["--listen-client-urls", "http://localhost:99999"], "is not a valid URL"),
        (
            &["--listen-client-urls", "https://localhost:2379"],
            "\"https://localhost:2379\" requires a certificate; set --cert-file and --key-file, \
             or --auto-tls",
        ),
        (
            &["--listen-peer-urls", "https://localhost:2380"],
            "requires a certificate; set --peer-cert-file, --peer-key-file and",
        ),
        (
            &["--listen-peer-urls", "https://localhost:2380", "--peer-auto-tls"],
            "\"http://localhost:2380\"; either all peer URLs must use https://",
        ),
        (&["--initial-advertise-peer-urls", "http://h:1,http://h:2"], "contains several URLs"),
        (
            &["--listen-peer-urls", "http://localhost:1,https://localhost:2"],
            "\"https://localhost:2\"; either all peer URLs must use https://",
        ),
        (&["--election-timeout", "100"], "at least five times"),
        (
            &["--initial-witnesses", "b"],
            "has \"b\", which is not in --initial-cluster (members: default)",
        ),
        (&["--initial-witnesses", "default"], "no member could become leader"),
        (&["--witness"], "does not list \"default\""),
        (
            &[
                "--initial-cluster",
                "default=http://localhost:2380,b=http://h:1",
                "--initial-witnesses",
                "default",
            ],
            "this member, \"default\"; start it with --witness",
        ),
        (
            &["--data-dir", "/nonexistent/x", "--initial-cluster-state", "existing"],
            "lists only this member",
        ),
    ];
    for (flags, text) in cases {
        let error = config(flags).map(drop).unwrap_err().to_string();
        assert!(error.contains(text), "{flags:?}: {error}");
    }
}

#[test]
fn lists_may_have_spaces_and_a_trailing_comma() {
    let parse = |flag: &str| format!("{:?}", config(&[flag]).expect(flag));
    assert_eq!(
        parse("--initial-cluster=default = http://localhost:2380, b= http://b:1,"),
        parse("--initial-cluster=default=http://localhost:2380,b=http://b:1")
    );
    assert_eq!(
        auth_token("jwt, sign-method=RS256, ttl=1m,"),
        auth_token("jwt,sign-method=RS256,ttl=1m")
    );
    let line = Line::parse_from(["serve", "--feature-gates=LeaseCheckpoint=true,"]);
    assert_eq!(line.serve.unused.warnings(), Ok(Vec::new()));
}
