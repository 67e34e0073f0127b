//! Tests TLS, the administrative commands, metrics and shutdown, including the parts that all apps
//! share.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write, read_to_string};
use std::net::TcpStream;
use std::time::Duration;

use apps_common::Connector;
use apps_testing::data_dir::check_backup_is_restored;
use apps_testing::tls::{self, PEER, SERVER, connector, exchange};
use apps_testing::{Cluster, Process, ensure};
use littleraft_test_support::{eventually, free_address};

use crate::JOBS;

const PUT: &str = "put 0 0 60 1\r\nx\r\nquit\r\n";

fn cluster(size: u64) -> Cluster {
    let cluster = Cluster::new(JOBS, size);
    tls::generate(&cluster.path(""), &["peer", "server", "client"]);
    cluster
}

fn admin(cluster: &Cluster, command: &str) -> Result<String, String> {
    let arguments: Vec<_> = command.split(' ').chain(PEER).collect();
    cluster.run(&arguments)
}

fn ensure_contains(text: String, expected: &str) -> Result<(), String> {
    ensure(text.contains(expected), text)
}

/// Waits until the members are the voters with the given single-digit IDs.
fn await_voters(cluster: &Cluster, expected: &str) {
    eventually(|| {
        let list = admin(cluster, "member list")?;
        let ids: String = list.lines().skip(1).map(|line| &line[..1]).collect();
        ensure(ids == expected && !list.contains("learner"), list)
    });
}

#[test]
fn members_are_added_replaced_and_removed() {
    let cluster = cluster(1);
    let first = cluster.serve_one(1, &PEER);
    eventually(|| ensure_contains(first.exchange(PUT), "INSERTED"));
    let second = cluster.join(2, free_address(), &PEER);
    await_voters(&cluster, "12");

    let address = free_address();
    // A membership change is rejected while a voter is unresponsive.
    eventually(|| admin(&cluster, &format!("member replace 2 3={address}")));
    let third = cluster.join(3, address, &PEER);
    await_voters(&cluster, "13");
    eventually(|| ensure_contains(second.log(), "replica 2 has stopped"));
    eventually(|| ensure_contains(third.exchange("peek 1\r\nquit\r\n"), "FOUND 1"));

    let add = format!("member add 4={}", free_address());
    eventually(|| admin(&cluster, &add));
    ensure_contains(admin(&cluster, "status").unwrap_err(), "of 3 replicas").unwrap();
    eventually(|| admin(&cluster, "member remove 4"));
    await_voters(&cluster, "13");
}

#[test]
fn leader_and_timing_can_be_changed() {
    let cluster = cluster(2);
    let _replicas = cluster.serve(&PEER);
    eventually(|| admin(&cluster, "status"));
    eventually(|| admin(&cluster, "timing set --election 3s"));
    eventually(|| {
        let rejected = admin(&cluster, "timing set --heartbeat 1s");
        ensure_contains(rejected.unwrap_err(), "five times")
    });
    let timing = eventually(|| admin(&cluster, "timing get"));
    assert_eq!(timing, "heartbeat interval: 50ms\nelection timeout: 3s\n");

    for id in [1, 2] {
        eventually(|| {
            admin(&cluster, &format!("move-leader {id}"))?;
            let status = admin(&cluster, "status")?;
            ensure_contains(status.lines().nth(id).unwrap().into(), "leader")
        });
    }
    eventually(|| ensure_contains(admin(&cluster, "move-leader 9").unwrap_err(), "not a voter"));
}

#[test]
fn priority_moves_leadership() {
    // The leader compares the priorities only once in several election timeouts.
    let cluster = cluster(2).with_elections();
    let _replicas = cluster.serve(&PEER);
    for id in [1, 2] {
        eventually(|| admin(&cluster, &format!("member set-priority {id} {id}")));
        eventually(|| {
            let status = admin(&cluster, "status")?;
            ensure_contains(status.lines().nth(id).unwrap().into(), "leader")
        });
    }
}

#[test]
fn administration_requires_a_peer_certificate() {
    let mut cluster = cluster(1);
    cluster.admin_token_file = None;
    let _replica = cluster.serve_one(1, &PEER);
    eventually(|| admin(&cluster, "status"));
    let add = ["member", "add", "2=127.0.0.1:1"];
    let untrusted = [
        "--peer-cert-file=client.pem",
        "--peer-key-file=client.key",
        PEER[2],
    ];
    for flags in [&[][..], &untrusted] {
        let error = cluster.run(&[&add, flags].concat()).unwrap_err();
        ensure_contains(error, "cannot reach a replica").unwrap();
    }
    await_voters(&cluster, "1");
}

#[test]
fn administration_requires_the_token() {
    let cluster = cluster(1);
    let _replica = cluster.serve_one(1, &[]);
    eventually(|| cluster.run(&["status"]));
    let state =
        || [["member", "list"], ["timing", "get"]].map(|words| cluster.run(&words).unwrap());
    let before = state();
    let send = |path: &str, header: &str, body: &str, expected: &str| {
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.0\r\n{header}Content-Type: application/json\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        exchange(&Connector::default(), cluster.endpoint, &request, expected).unwrap();
    };
    let add = r#"{"add": {"id": 2, "address": "127.0.0.1:1"}}"#;
    let timing = r#"{"heartbeat": [1, 0], "election": [9, 0]}"#;
    let bearer = |token| format!("Authorization: Bearer {token}\r\n");
    for header in [
        String::new(),
        bearer(""),
        bearer("admin"),
        bearer("admin-secret2"),
    ] {
        for (path, body) in [("/members", add), ("/timing", timing), ("/leader", "1")] {
            send(path, &header, body, " 401 ");
        }
    }
    fs::write(cluster.path("wrong"), "wrong").unwrap();
    let error = cluster.run(&["status", "--admin-token-file=wrong"]);
    ensure_contains(error.unwrap_err(), "invalid admin token").unwrap();
    assert_eq!(state(), before);

    send("/members", &bearer("admin-secret"), add, " 200 ");
    send("/timing", &bearer("admin-secret"), timing, " 200 ");
    assert!(state().iter().zip(&before).all(|(new, old)| new != old));
}

#[test]
fn dashboard_requires_the_token_and_shows_all_members() {
    let cluster = cluster(2);
    let mut replicas = cluster.serve(&[]);
    eventually(|| cluster.run(&["status"]));
    // `anyone:admin-secret` and `anyone:wrong`.
    let [valid, invalid] = ["YW55b25lOmFkbWluLXNlY3JldA==", "YW55b25lOndyb25n"];
    let request = |path: &str, credentials: &str| {
        format!("GET {path} HTTP/1.0\r\nAuthorization: Basic {credentials}\r\n\r\n")
    };
    for (path, credentials, expected) in [
        ("/dashboard/index.html", valid, " 200 "),
        ("/dashboard/index.html", invalid, "www-authenticate: Basic"),
        ("/dashboard/reports", invalid, " 401 "),
        ("/status", valid, " 401 "),
    ] {
        let request = request(path, credentials);
        exchange(&Connector::default(), cluster.endpoint, &request, expected).unwrap();
    }

    let mut stream = TcpStream::connect(cluster.endpoint).unwrap();
    let request = request("/dashboard/frames", valid);
    stream.write_all(request.as_bytes()).unwrap();
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let mut frames = lines.filter(|line| line.starts_with("data: "));
    let both_report = |frame: String| {
        frame.matches(r#""condition":"runs""#).count() == 2 && !frame.contains("is_inferred")
    };
    assert!(frames.by_ref().take(1000).any(both_report));

    // An open dashboard does not delay a shutdown.
    replicas[0].terminate();
    assert!(!replicas[0].log().contains("aborting the requests"));
}

#[test]
fn admin_port_needs_a_credential() {
    let mut cluster = cluster(1);
    cluster.admin_token_file = None;
    let listen = ["--listen=127.0.0.1:0", "--listen-admin=127.0.0.1:0"];
    let error = cluster.run_for(1, &["serve", "--with-parent", listen[0], listen[1]]);
    ensure_contains(error.unwrap_err(), "--listen-admin requires").unwrap();
}

#[test]
fn replica_is_removed_through_its_own_endpoint() {
    let cluster = cluster(3).with_elections();
    let replicas = cluster.serve(&PEER);
    eventually(|| admin(&cluster, "status"));
    let output = eventually(|| admin(&cluster, "member remove 1"));
    assert_eq!(output, "removed replica 1\n");
    eventually(|| ensure_contains(replicas[0].log(), "replica 1 has stopped"));
}

#[test]
fn client_port_verifies_and_reloads_certificates() {
    let cluster = cluster(1);
    let dir = cluster.path("");
    let jobs = cluster.serve_one(1, &[SERVER[0], SERVER[1], "--trusted-ca-file=client.pem"]);
    drop(jobs.connect());
    let connect = |client: Connector| exchange(&client, jobs.address, "use a\r\n", "USING a");
    connect(connector(&dir, "server", Some("client"))).unwrap();
    connect(connector(&dir, "server", Some("peer"))).unwrap_err();
    connect(connector(&dir, "server", None)).unwrap_err();
    connect(Connector::default()).unwrap_err();

    tls::generate(&dir, &["server", "client"]);
    connect(connector(&dir, "server", Some("client"))).unwrap();
}

#[test]
fn sigterm_completes_requests_and_disconnects_idle_clients() {
    let mut jobs = Process::start(JOBS, &[]);
    eventually(|| ensure_contains(jobs.exchange(PUT), "INSERTED"));
    let connect = |request: &str, response: &str| {
        let mut stream = TcpStream::connect(jobs.address).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_exact(&mut vec![0; response.len()]).unwrap();
        stream
    };
    let idle = connect("use a\r\n", "USING a\r\n");
    let worker = connect(
        "watch a\r\nignore default\r\nreserve\r\n",
        "WATCHING 2\r\nWATCHING 1\r\n",
    );
    // Once the tube exists, the replica has also begun to read the `put` in the same packet.
    let mut producer = connect("use marker\r\nput 0 0 60 2\r\nx", "");
    eventually(|| ensure_contains(jobs.exchange("list-tubes\r\nquit\r\n"), "marker"));

    jobs.terminate_during(|_| {
        assert_eq!(read_to_string(idle).unwrap(), "");
        assert_eq!(read_to_string(worker).unwrap(), "");
        producer.write_all(b"y\r\n").unwrap();
        ensure_contains(read_to_string(producer).unwrap(), "INSERTED").unwrap();
    });
}

/// Pheanstalk rejects a response that lacks any of these fields.
#[test]
fn stats_has_all_fields_of_beanstalkd() {
    let fields = "current-jobs-urgent current-jobs-ready current-jobs-reserved \
        current-jobs-delayed current-jobs-buried cmd-put cmd-peek cmd-peek-ready cmd-peek-delayed \
        cmd-peek-buried cmd-reserve cmd-reserve-with-timeout cmd-delete cmd-release cmd-use \
        cmd-watch cmd-ignore cmd-bury cmd-kick cmd-touch cmd-stats cmd-stats-job cmd-stats-tube \
        cmd-list-tubes cmd-list-tube-used cmd-list-tubes-watched cmd-pause-tube job-timeouts \
        total-jobs max-job-size current-tubes current-connections current-producers \
        current-workers current-waiting total-connections pid version rusage-utime rusage-stime \
        uptime binlog-oldest-index binlog-current-index binlog-records-migrated \
        binlog-records-written binlog-max-size draining id hostname os platform";
    let jobs = Process::start(JOBS, &[]);
    let stats = eventually(|| {
        let stats = jobs.exchange("stats\r\nquit\r\n");
        ensure_contains(stats.clone(), "OK ").map(|()| stats)
    });
    for field in fields.split(' ') {
        assert!(stats.contains(&format!("\n{field}: ")), "{field}: {stats}");
    }
}

#[test]
fn sigint_stops_the_replica_cleanly() {
    let mut jobs = Process::start(JOBS, &[]);
    eventually(|| ensure_contains(jobs.exchange(PUT), "INSERTED"));
    jobs.stop_with("INT", |_| {});
}

#[test]
fn incomplete_cluster_logs_the_missing_member_and_stops_on_sigterm() {
    let cluster = cluster(3);
    for mut jobs in [1, 2]
        .map(|id| cluster.serve_one(id, &[]))
        .into_iter()
        .rev()
    {
        eventually(|| ensure_contains(jobs.log(), "needs all initial members; waiting for"));
        jobs.terminate();
        assert!(!jobs.log().contains("has started"), "{}", jobs.log());
    }
    let replicas = cluster.serve(&[]);
    eventually(|| ensure_contains(replicas[0].exchange(PUT), "INSERTED"));
}

#[test]
fn backup_is_restored() {
    let write = |jobs: &Process, _| ensure_contains(jobs.exchange(PUT), "INSERTED");
    let count = |jobs: &Process| {
        let found = jobs.exchange("peek 1\r\npeek 2\r\nquit\r\n");
        Ok(found
            .lines()
            .filter(|line| line.starts_with("FOUND"))
            .count())
    };
    check_backup_is_restored(JOBS, write, count);
}

#[test]
fn joining_replica_answers_probes_and_disconnects_clients() {
    let cluster = cluster(2);
    let jobs = cluster.serve_one(1, &[]);
    let probe = |path, expected| {
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        eventually(|| exchange(&Connector::default(), cluster.endpoint, &request, expected));
    };
    probe("/health", " 200 ");
    probe("/ready", "needs all initial members");
    ensure_contains(cluster.run(&["status"]).unwrap_err(), "only 0 of 2").unwrap();
    let client = TcpStream::connect(jobs.address).unwrap();
    client
        .set_read_timeout(Some(Duration::from_secs(120)))
        .unwrap();
    assert_eq!(read_to_string(client).unwrap(), "");
}

#[test]
fn metrics_cover_requests_disk_events_and_archive() {
    let cluster = cluster(1);
    let jobs = cluster.start(&[]).remove(0);
    ensure_contains(jobs.exchange(&format!("nonsense\r\n{PUT}")), "INSERTED").unwrap();
    let mut stream = TcpStream::connect(cluster.endpoint).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let metrics = read_to_string(stream).unwrap();
    for name in [
        r#"jobs_request_duration_seconds_sum{request="put"}"#,
        r#"jobs_request_errors_total{code="UNKNOWN_COMMAND",request="other"}"#,
        "little_raft_fsync_duration_seconds_count",
        "jobs_disk_available_bytes",
        "little_raft_election_timeout_seconds",
        r#"little_raft_elections_total{cause="timeout"}"#,
        "little_raft_archive_is_writer",
    ] {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name));
        assert!(
            value.is_some_and(|value| value != " 0"),
            "{name}: {metrics}"
        );
    }
    // Scripts search for this text, so it must not occur in the HELP line.
    assert_eq!(metrics.matches("_is_leader 1").count(), 1, "{metrics}");
}

#[test]
fn jobs_of_a_removed_replica_are_released() {
    let cluster = cluster(3);
    let mut replicas = cluster.serve(&PEER);
    eventually(|| {
        ensure_contains(
            replicas[2].exchange("put 0 0 86400 1\r\nx\r\nquit\r\n"),
            "INSERTED",
        )
    });
    let mut worker = TcpStream::connect(replicas[2].address).unwrap();
    worker.write_all(b"reserve-job 1\r\n").unwrap();
    let stats = |replica: &Process| replica.exchange("stats-job 1\r\nquit\r\n");
    eventually(|| ensure_contains(stats(&replicas[0]), "state: reserved"));
    replicas.pop();
    eventually(|| admin(&cluster, "member remove 3"));
    eventually(|| ensure_contains(stats(&replicas[0]), "state: ready"));
}
