//! Tests of the archive with real processes and a local directory. `apps/system/archive/run`
//! also tests against an S3 server.

use std::fs;
use std::net::TcpListener;
use std::process::Command;
use std::time::SystemTime;

use littleraft_archive::time::Utc;
use littleraft_test_support::{free_address, until};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::accounts::{Accounts, ROOT};
use crate::backup::{identity, remove_data, run_command};
use crate::common::{PROGRAM, Server, http, temp_dir};
use crate::ctl::{after, retry, revision};
use crate::dashboard::frames;

const BUMP: i64 = 1_000_000_000;

/// An encrypted archive.
struct Archive {
    url: String,
    key: String,
    _dir: TempDir,
}

impl Archive {
    fn new() -> Self {
        let dir = temp_dir();
        let [url, key] =
            ["store/archive", "key"].map(|name| dir.path().join(name).display().to_string());
        fs::write(&key, "0123456789abcdef0123456789abcdef\n").expect("write should succeed");
        Self {
            url,
            key,
            _dir: dir,
        }
    }

    fn flags(&self) -> [&str; 5] {
        [
            "--archive-url",
            &self.url,
            "--archive-key-file",
            &self.key,
            "--archive-max-lag=100ms",
        ]
    }

    /// Runs a subcommand of `archive`, and returns its output or its error.
    fn inspect(&self, args: &[&str]) -> Result<String, String> {
        try_command(&[&["archive"], args, &self.flags()[..4]].concat())
    }

    fn restore(&self, server: &Server, point_in_time: &[&str]) -> Result<String, String> {
        let identity = identity(server);
        let identity: Vec<&str> = identity.iter().map(String::as_str).collect();
        try_command(
            &[
                &["snapshot", "restore", &self.url],
                &self.flags()[2..4],
                &identity,
                point_in_time,
            ]
            .concat(),
        )
    }

    /// Writes a value and waits until it has been archived.
    fn put(&self, endpoints: &str, value: &str) {
        retry(endpoints, &["put", "key", value]);
        until(value, || {
            let list = self.inspect(&["list"]).unwrap_or_default();
            let timeline = list
                .lines()
                .filter_map(|line| line.strip_prefix("timeline "))
                .next_back();
            let get = |id: &str| self.inspect(&["get", "key", "--from-timeline", &id[..16]]);
            timeline.map(get) == Some(Ok(format!("key\n{value}\n")))
        });
    }
}

fn try_command(args: &[&str]) -> Result<String, String> {
    match run_command(args) {
        (Some(0), out, _) => Ok(out),
        (_, _, error) => Err(error),
    }
}

/// Bootstraps a server without the archive, so that it is not checked, and then enables it.
fn start_then_enable(archive: &Archive, flags: &[&str]) -> Server {
    let mut server = Server::single_with(flags);
    retry(&server.client_url, &["get", "key"]);
    server.kill();
    server.set_flag("--archive-url", &archive.url);
    server.set_flag("--archive-key-file", &archive.key);
    server.restart();
    server
}

fn endpoints(servers: &[Server]) -> String {
    let urls: Vec<&str> = servers
        .iter()
        .map(|server| &server.client_url[..])
        .collect();
    urls.join(",")
}

#[test]
fn restore_undoes_accidental_deletion_of_all_keys() {
    let archive = Archive::new();
    let frequent_snapshots = ["--archive-snapshot-interval=200ms"];
    let mut servers = Server::three_with(&[&archive.flags()[..], &frequent_snapshots].concat());
    let all = endpoints(&servers);
    archive.put(&all, "good");
    let before_deletion = Utc::after(SystemTime::now()).to_string();
    let good_revision = revision(&all);
    let is_archived = || {
        archive
            .inspect(&["get", "key", "--at", &before_deletion])
            .is_ok()
    };
    until("the cluster's clock to pass that time", is_archived);
    retry(&all, &["del", "--prefix", ""]);
    archive.put(&all, "later");
    let snapshots = || {
        let list = archive.inspect(&["list"]).expect("listing should succeed");
        let count = after(&list, ": ").split(' ').next().map(str::parse::<u32>);
        count
            .expect("list should contain a snapshot count")
            .expect("value should be a number")
    };
    let existing = snapshots();
    until("a snapshot after the deletion", || {
        retry(&all, &["put", "key", "later"]);
        snapshots() > existing + 1
    });

    let deletions = archive
        .inspect(&["deletions"])
        .expect("listing should succeed");
    let expected = format!(
        ": 1 key \"key\"; to restore the preceding state, use --revision {good_revision}\n"
    );
    assert!(
        deletions.ends_with(&expected) && deletions.lines().count() == 2,
        "{deletions}"
    );
    let good_revision = good_revision.to_string();
    for point_in_time in [
        ["--at", &before_deletion],
        ["--revision", &good_revision],
        ["--rev", &good_revision],
    ] {
        let value = archive.inspect(&[
            "get",
            "key",
            "--print-value-only",
            point_in_time[0],
            point_in_time[1],
        ]);
        assert_eq!(value.as_deref(), Ok("good\n"));
    }
    let before = archive.inspect(&["list"]).expect("listing should succeed");
    let in_use = archive.restore(&servers[0], &["--at", &before_deletion, "--dry-run"]);
    assert!(in_use.is_err_and(|error| error.contains("is not empty")));
    let dry_run = [
        "snapshot",
        "restore",
        &archive.url,
        "--at",
        &before_deletion,
        "--dry-run",
    ];
    let report =
        try_command(&[&dry_run, &archive.flags()[2..4]].concat()).expect("dry run should succeed");
    assert!(
        report.starts_with(&format!(
            "can be restored: revision {good_revision} at {before_deletion}"
        )),
        "{report}"
    );
    assert_eq!(
        archive
            .inspect(&["list"])
            .expect("listing should succeed")
            .lines()
            .count(),
        before.lines().count()
    );

    let highest = revision(&all);
    servers.iter_mut().for_each(Server::kill);
    servers.iter().for_each(remove_data);
    let first = archive
        .restore(&servers[0], &["--at", &before_deletion])
        .expect("restore should succeed");
    let timeline = &after(&first, "`--timeline ")[..16];
    let error = archive
        .restore(&servers[1], &["--at", &before_deletion])
        .expect_err("second restore should require --timeline");
    assert!(
        error.contains(&format!("`--timeline {timeline}`")),
        "{error}"
    );
    for server in &servers[1..] {
        archive
            .restore(server, &["--timeline", timeline])
            .expect("restore should succeed");
    }
    servers.iter_mut().for_each(Server::restart);
    for server in &servers {
        assert_eq!(retry(&server.client_url, &["get", "key"]), "key\ngood\n");
        assert_eq!(revision(&server.client_url), highest + BUMP);
    }
    archive.put(&all, "restored");
    let list = archive.inspect(&["list"]).expect("listing should succeed");
    assert_eq!(list.matches("\ntimeline ").count(), 1, "{list}");
    assert!(
        list.contains(&format!(
            "timeline {timeline} of cluster {}",
            timeline.trim_start_matches('0')
        )),
        "{list}"
    );
}

#[test]
fn restore_to_the_revision_before_a_deletion_keeps_authentication() {
    let archive = Archive::new();
    let mut server = Server::single_with(&[&archive.flags()[..], &["--name", "default"]].concat());
    let url = server.client_url.clone();
    archive.put(&url, "secret");
    let before = revision(&url).to_string();
    Accounts::at(&url).enable_with_root();
    retry(&url, &[ROOT, "del", "key"]);
    until("the deletion", || {
        archive
            .inspect(&["get", "key"])
            .is_ok_and(|output| output.is_empty())
    });
    server.kill();
    remove_data(&server);

    archive.restore(&server, &["--revision", &before]).unwrap();
    server.restart();
    let value = retry(&url, &[ROOT, "get", "key"]);
    assert_eq!(value, "key\nsecret\n");
    assert!(try_command(&["--endpoints", &url, "get", "key"]).is_err());
}

#[test]
fn deletions_include_keys_of_a_lease() {
    let archive = Archive::new();
    let server = Server::single_with(&archive.flags());
    let url = &server.client_url;
    archive.put(url, "first");
    let granted = retry(url, &["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).unwrap();
    for key in ["/services/a", "/services/b"] {
        retry(url, &["put", key, "up", "--lease", lease]);
    }
    let before = revision(url);
    retry(url, &["lease", "revoke", lease]);
    archive.put(url, "last");

    let deletions = archive.inspect(&["deletions"]).unwrap();
    let what = "2 keys with prefix \"/services/\" (lease expired or revoked)";
    let line = format!("{what}; to restore the preceding state, use --revision {before}\n");
    assert!(deletions.ends_with(&line), "{deletions}");
}

#[test]
fn recovered_cluster_continues_above_all_archived_revisions() {
    let archive = Archive::new();
    let mut servers = Server::three_with(&archive.flags());
    archive.put(&endpoints(&servers), "old");
    retry(&servers[0].client_url, &["get", "key"]);
    let highest = revision(&servers[0].client_url);
    servers.iter_mut().for_each(Server::kill);
    remove_data(&servers[1]);
    archive
        .restore(&servers[1], &[])
        .expect("restore should succeed");

    let recover = [
        "recover",
        "--accept-data-loss",
        "--data-dir",
        &servers[0].flag("--data-dir"),
    ];
    try_command(&[&recover[..], &archive.flags()[..4]].concat()).expect("recovery should succeed");
    servers[0].restart();
    assert!(revision(&servers[0].client_url) >= highest + 2 * BUMP);
    archive.put(&servers[0].client_url, "recovered");
    assert_eq!(
        archive
            .inspect(&["list"])
            .expect("listing should succeed")
            .matches("\ntimeline ")
            .count(),
        2
    );
}

#[test]
fn archive_lag_is_reported_in_status_metrics_dashboard_and_log() {
    let archive = Archive::new();
    let dashboard = free_address().to_string();
    let obstacle = std::path::Path::new(&archive.url)
        .parent()
        .expect("path should have a parent");
    fs::write(obstacle, "a file in place of the store's directory").expect("write should succeed");
    let dashboard_flag = format!("--listen-dashboard-urls=http://{dashboard}");
    // The archive counts as lagging after five times this limit. With a shorter one, it might never
    // count as up to date on a busy host.
    let server = start_then_enable(&archive, &["--archive-max-lag=1s", &dashboard_flag]);
    retry(&server.client_url, &["put", "key", "it is taken"]);

    let is_reported = || {
        let metric = "\nlittle_raft_archive_lagging_since_timestamp_seconds 1";
        let status = retry(&server.client_url, &["endpoint", "status"]);
        [
            status.contains("the archive has been lagging since 2"),
            http(server.address(), "/metrics").contains(metric),
        ]
    };
    until("status and metrics", || is_reported() == [true; 2]);
    until("a warning", || {
        server
            .logged()
            .contains("still accepts writes: request to object store")
    });
    let is_shown =
        |replica: &littleraft_dashboard::frame::Replica| replica.archive_behind_since.is_some();
    assert!(
        frames(&dashboard, "")
            .take(600)
            .any(|frame| frame.replicas.iter().any(is_shown))
    );

    fs::remove_file(obstacle).expect("path should exist");
    archive.put(&server.client_url, "it is archived");
    until("status and metrics", || is_reported() == [false; 2]);
    until("the recovery to be logged", || {
        server.logged().contains("the archive is up to date again")
    });
}

#[test]
fn member_without_archive_key_warns_before_becoming_leader() {
    let archive = Archive::new();
    let mut servers = Server::three_with(&archive.flags());
    archive.put(&endpoints(&servers), "value");
    servers[2].stop();
    retry(
        &endpoints(&servers[..2]),
        &["put", "key", "another one leads"],
    );
    servers[2].drop_flag("--archive-key-file");
    servers[2].restart();
    let warning = "as leader: the archive is encrypted";
    until(warning, || servers[2].logged().contains(warning));
}

#[test]
fn invalid_restore_reports_error_and_leaves_no_files() {
    let archive = Archive::new();
    let mut server = Server::single_with(&[&archive.flags()[..], &["--name", "default"]].concat());
    archive.put(&server.client_url, "value");
    server.stop();
    remove_data(&server);
    for (point_in_time, expected) in [
        (
            ["--at", "2001-01-01 00:00"],
            "is before the oldest restorable time",
        ),
        (["--at", "yesterday"], "expected a time such as"),
        (["--revision", "77"], "no timeline contains this revision"),
        (["--timeline", "abc"], "timeline 0000000000000abc not found"),
    ] {
        let rejected = archive
            .restore(&server, &point_in_time)
            .expect_err(expected);
        assert!(rejected.contains(expected), "{rejected}");
    }
    let data_dir = server.flag("--data-dir");
    assert!(!fs::exists(&data_dir).expect("existence check should succeed"));
    for (args, expected) in [
        (
            &["archive", "list", &archive.url][..],
            "pass its key with --archive-key-file",
        ),
        (
            &["snapshot", "restore", &archive.key, "--at", "1m ago"],
            "is not an archive",
        ),
        (
            &["serve", "--archive-url", "s3:/bucket"],
            "expected s3://bucket/prefix",
        ),
    ] {
        let rejected = try_command(args).expect_err(expected);
        assert!(rejected.contains(expected), "{rejected}");
    }
}

#[test]
fn read_only_restore_starts_a_cluster_without_writing_the_archive() {
    let archive = Archive::new();
    let mut servers = Server::three_with_elections(&archive.flags());
    archive.put(&endpoints(&servers), "value");
    servers.iter_mut().for_each(Server::kill);
    let before = archive.inspect(&["list"]);
    for server in &servers {
        remove_data(server);
        archive.restore(server, &["--read-only"]).expect("restore");
    }
    assert_eq!(archive.inspect(&["list"]), before);
    servers.iter_mut().for_each(Server::restart);
    for server in &servers {
        assert_eq!(retry(&server.client_url, &["get", "key"]), "key\nvalue\n");
    }
}

#[test]
fn interrupt_removes_the_temporary_directory() {
    // This store accepts connections and never responds.
    let store = TcpListener::bind("127.0.0.1:0").expect("bind");
    let endpoint = format!("http://{}", store.local_addr().expect("address"));
    for args in [
        &["archive", "get", "key", "--archive-url=s3://bucket"][..],
        &["archive", "deletions", "--archive-url=s3://bucket"],
        &["snapshot", "restore", "s3://bucket"],
        &["snapshot", "restore", "s3://bucket", "--dry-run"],
    ] {
        let dir = temp_dir();
        let mut command = Command::new(PROGRAM);
        command.args(args).current_dir(dir.path()).env_clear();
        command
            .env("TMPDIR", dir.path())
            .env("AWS_ENDPOINT_URL", &endpoint);
        let mut child = command
            .env("AWS_SKIP_SIGNATURE", "true")
            .spawn()
            .expect("spawn");
        let files = || fs::read_dir(dir.path()).expect("list").count();
        until("the temporary directory", || files() > 0);
        kill_process(Pid::from_child(&child), Signal::INT).expect("signal");
        let status = child.wait().expect("wait");
        assert_eq!((status.code(), files()), (Some(130), 0), "{args:?}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn hangup_removes_the_temporary_directory_unless_it_is_ignored() {
    // This store accepts connections and never responds.
    let store = TcpListener::bind("127.0.0.1:0").expect("bind");
    let endpoint = format!("http://{}", store.local_addr().expect("address"));
    for (disposition, is_ignored) in [
        ("--default-signal=HUP", false),
        ("--ignore-signal=HUP", true),
    ] {
        let dir = temp_dir();
        let mut child = Command::new("/usr/bin/env")
            .args([disposition, PROGRAM])
            .args(["archive", "get", "key", "--archive-url=s3://bucket"])
            .env_clear()
            .env("TMPDIR", dir.path())
            .env("AWS_ENDPOINT_URL", &endpoint)
            .env("AWS_SKIP_SIGNATURE", "true")
            .spawn()
            .expect("spawn");
        let files = || fs::read_dir(dir.path()).expect("list").count();
        until("the temporary directory", || files() > 0);
        let pid = Pid::from_child(&child);
        kill_process(pid, Signal::HUP).expect("signal");
        if is_ignored {
            let status = fs::read_to_string(format!("/proc/{}/status", child.id())).expect("read");
            kill_process(pid, Signal::TERM).expect("signal");
            let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
            let mask = u128::from_str_radix(mask.expect("mask").trim(), 16).expect("hex");
            assert_eq!(mask & 1, 1, "SIGHUP is no longer ignored");
        }
        let code = if is_ignored { 143 } else { 129 };
        assert_eq!(
            (child.wait().expect("wait").code(), files()),
            (Some(code), 0)
        );
    }
}

#[test]
fn deletions_fall_back_to_an_older_snapshot() {
    let archive = Archive::new();
    let frequent_snapshots = ["--archive-snapshot-interval=200ms"];
    let mut server = Server::single_with(&[&archive.flags()[..], &frequent_snapshots].concat());
    archive.put(&server.client_url, "value");
    let list = archive.inspect(&["list"]).unwrap();
    let dir = format!(
        "{}/{}/snapshots",
        archive.url,
        &after(&list, "timeline ")[..16]
    );
    let snapshots = || {
        let paths = fs::read_dir(&dir)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        // The file name of an unfinished upload contains a `#`.
        paths
            .filter(|path| !path.to_string_lossy().contains('#'))
            .collect::<Vec<_>>()
    };
    until("a second snapshot", || {
        retry(&server.client_url, &["put", "key", "value"]);
        snapshots().len() > 1
    });
    server.stop();
    fs::write(snapshots().iter().max().unwrap(), "garbage").unwrap();
    let deletions = archive
        .inspect(&["deletions", "--since", "2100-01-01 00:00"])
        .unwrap();
    assert!(deletions.contains("has no deletion"), "{deletions}");
}

#[test]
fn archive_does_not_contain_token_signing_key() {
    let dir = temp_dir();
    let url = dir.path().join("archive").display().to_string();
    let mut server = Server::single_with(&["--archive-url", &url, "--archive-max-lag=100ms"]);
    let has_published = || server.logged().contains("published this member's name");
    until("the member's key to be in the log", has_published);
    retry(&server.client_url, &["put", "key", "value"]);
    let has_begun = || {
        try_command(&["archive", "get", "key", "--archive-url", &url])
            .is_ok_and(|output| !output.is_empty())
    };
    until("the archive", has_begun);
    server.stop();

    let mut unpacked = Vec::new();
    unpack(dir.path(), &mut unpacked);
    let has = |bytes: &[u8]| unpacked.windows(bytes.len()).any(|window| window == bytes);
    let pem =
        fs::read_to_string(server.dir.path().join("data/token.key")).expect("path should exist");
    let key = rcgen::KeyPair::from_pem(&pem).expect("key should parse");
    // In PKCS #8, the Ed25519 private key starts at offset 16.
    let secret = &key.serialized_der()[16..48];
    assert!(has(key.public_key_raw()) && !has(secret) && !has(pem.as_bytes()));
}

/// Appends the decompressed contents of all objects in a directory. See `library/archive/FORMAT.md`
/// for the layout.
fn unpack(dir: &std::path::Path, all: &mut Vec<u8>) {
    for path in fs::read_dir(dir)
        .expect("listing should succeed")
        .map(|entry| entry.expect("listing should succeed").path())
    {
        match fs::read(&path) {
            Ok(object) => zstd::stream::copy_decode(&object[5..object.len() - 4], &mut *all)
                .expect("object should decompress"),
            Err(_) => unpack(&path, all),
        }
    }
}

#[test]
fn member_without_an_archive_url_warns_and_reports_the_lag() {
    let archive = Archive::new();
    let mut servers = Server::cluster(&[&archive.flags()[..], &[], &[]]);
    until("the warning", || {
        servers[1].logged().contains("has no --archive-url")
    });
    servers[0].kill();
    until("the lag to be reported", || {
        let metrics = http(servers[1].address(), "/metrics");
        let name = "little_raft_archive_lagging_since_timestamp_seconds ";
        let mut values = metrics.lines().filter_map(|line| line.strip_prefix(name));
        values.any(|value| value != "0")
    });
}

#[test]
fn missing_object_is_reported_by_verify_and_by_the_leader() {
    let archive = Archive::new();
    let server =
        Server::single_with(&[&archive.flags()[..4], &["--archive-max-lag=10ms"]].concat());
    archive.put(&server.client_url, "value");
    let report = archive.inspect(&["verify"]).unwrap();
    assert!(
        report.ends_with("no object is missing or corrupt\n"),
        "{report}"
    );
    let metrics = || http(server.address(), "/metrics");
    assert!(metrics().contains("\nlittle_raft_archive_is_corrupt 0\n"));

    let timeline = &after(&report, "timeline ")[..16];
    fs::remove_dir_all(format!("{}/{timeline}/parts", archive.url)).unwrap();
    let error = archive.inspect(&["verify"]).unwrap_err();
    assert!(error.contains("000001 is missing"), "{error}");
    until("the metric", || {
        metrics().contains("\nlittle_raft_archive_is_corrupt 1\n")
    });
    let status = retry(&server.client_url, &["endpoint", "status"]);
    assert!(status.contains("archive verify"), "{status}");
}

#[test]
fn wiped_cluster_waits_for_a_restore() {
    let archive = Archive::new();
    let mut servers = Server::three_with_elections(&archive.flags());
    archive.put(&endpoints(&servers), "old");
    servers.iter_mut().for_each(Server::kill);
    servers.iter().for_each(remove_data);
    servers.iter_mut().for_each(Server::restart);
    for server in &servers {
        until("the name of the guide", || {
            server.logged().contains("apps/docs/archive.md")
        });
    }
    for server in &mut servers {
        assert!(server.stop().success());
        remove_data(server);
    }
    let printed = archive.restore(&servers[0], &[]).unwrap();
    let timeline = ["--timeline", &after(&printed, "--timeline ")[..16]];
    for server in &servers[1..] {
        archive.restore(server, &timeline).unwrap();
    }
    servers.iter_mut().for_each(Server::restart);
    for server in &servers {
        assert_eq!(retry(&server.client_url, &["get", "key"]), "key\nold\n");
        assert!(!server.logged().contains("cluster token differs"));
    }
}

#[test]
fn wiped_member_rejoins_without_the_archive() {
    let archive = Archive::new();
    let mut servers = Server::three_with_elections(&archive.flags());
    archive.put(&endpoints(&servers), "value");
    servers.iter_mut().for_each(Server::kill);
    remove_data(&servers[0]);
    drop(fs::remove_file(servers[0].flag("--data-dir") + ".member"));
    let store = std::path::Path::new(&archive.url).parent().unwrap();
    fs::remove_dir_all(store).unwrap();
    fs::write(store, "a file in place of the store's directory").unwrap();
    let before = servers[0].logged().len();
    servers[0].restart();
    until("the member to wait", || {
        servers[0].logged()[before..].contains("needs all initial members")
    });
    servers[1..].iter_mut().for_each(Server::restart);
    assert_eq!(
        retry(&servers[0].client_url, &["get", "key"]),
        "key\nvalue\n"
    );
}

#[test]
fn writes_before_the_first_snapshot_of_a_restored_cluster_are_restorable() {
    let archive = Archive::new();
    let mut server = Server::cluster_with_elections(&[&archive.flags()]).remove(0);
    archive.put(&server.client_url, "old");
    server.kill();
    remove_data(&server);
    archive.restore(&server, &[]).unwrap();
    let list = archive.inspect(&["list"]).unwrap();
    let timeline = &list.rsplit("\ntimeline ").next().unwrap()[..16];
    // A file in place of the directory makes every snapshot fail.
    fs::create_dir(format!("{}/{timeline}", archive.url)).unwrap();
    fs::write(format!("{}/{timeline}/parts", archive.url), "").unwrap();
    server.restart();
    retry(&server.client_url, &["put", "key", "new"]);
    let at = revision(&server.client_url).to_string();
    until("the write to be archived", || {
        archive
            .inspect(&["get", "key", "--revision", &at])
            .as_deref()
            == Ok("key\nnew\n")
    });
    until("the failures to be reported", || {
        retry(&server.client_url, &["endpoint", "status"]).contains("keep failing")
    });
}

#[test]
fn recover_recommends_the_newer_of_survivor_and_archive() {
    let archive = Archive::new();
    let mut servers = Server::three_with(&archive.flags());
    archive.put(&endpoints(&servers), "old");
    retry(&servers[0].client_url, &["get", "key"]);
    servers[0].kill();
    archive.put(&endpoints(&servers[1..]), "new");
    servers[1..].iter_mut().for_each(Server::kill);
    let is_archive_newer = |server: &Server| {
        let recover = ["recover", "--data-dir", &server.flag("--data-dir")];
        let output = try_command(&[&recover[..], &archive.flags()[..4]].concat()).unwrap();
        output.contains("The archive is newer")
    };
    assert!(is_archive_newer(&servers[0]) && !is_archive_newer(&servers[1]));
}

#[test]
fn recover_reports_a_later_cluster_and_rejects_an_empty_archive() {
    let archive = Archive::new();
    let mut old = Server::single_with(&archive.flags());
    archive.put(&old.client_url, "old");
    old.kill();
    let data_dir = old.flag("--data-dir");
    let recover = |archive: &Archive| {
        try_command(&[&["recover", "--data-dir", &data_dir], &archive.flags()[..4]].concat())
    };
    let advice = "recovering it is better than a restore";
    assert!(recover(&archive).unwrap().contains(advice));

    let later = start_then_enable(&archive, &archive.flags()[4..]);
    archive.put(&later.client_url, "new");
    let output = recover(&archive).unwrap();
    assert!(
        output.contains("Another cluster has archived") && !output.contains(advice),
        "{output}"
    );
    let error = recover(&Archive::new()).unwrap_err();
    assert!(error.contains("nothing is archived"), "{error}");
}

#[test]
fn restore_without_the_cluster_token_is_reported() {
    const WARNING: &str = "cluster token differs";
    let archive = Archive::new();
    let token = ["--initial-cluster-token", "prod"];
    let mut server =
        Server::cluster_with_elections(&[&[&archive.flags()[..], &token].concat()]).remove(0);
    archive.put(&server.client_url, "value");
    for (flags, is_reported) in [(&token[..], false), (&[], true)] {
        server.kill();
        remove_data(&server);
        let list = archive.inspect(&["list"]).unwrap();
        let source = ["--from-timeline", &after(&list, "timeline ")[..16]];
        archive
            .restore(&server, &[flags, &source].concat())
            .unwrap();
        server.restart();
        retry(&server.client_url, &["get", "key"]);
        assert_eq!(server.logged().contains(WARNING), is_reported);
    }
}

#[test]
fn offline_commands_as_root_preserve_ownership() {
    const OWNER: u32 = 65534;
    let archive = Archive::new();
    let mut servers = Server::three_with(&archive.flags());
    archive.put(&endpoints(&servers), "value");
    retry(&servers[0].client_url, &["get", "key"]);
    servers.iter_mut().for_each(Server::kill);
    let server = servers.remove(0);
    let data_dir = server.flag("--data-dir");
    let parent = std::path::Path::new(&data_dir).parent().unwrap();
    let mut chown = Command::new("chown");
    chown
        .args(["-R", &OWNER.to_string(), &archive.url])
        .arg(parent);
    if !chown.output().unwrap().status.success() {
        return littleraft_test_support::skipped("changing an owner requires root");
    }
    let assert_owned = || {
        let mut find = Command::new("find");
        find.args([&data_dir, &archive.url, "-user", "root"]);
        assert_eq!(crate::ctl::text(&find.output().unwrap().stdout), "");
    };
    let recover = ["recover", "--accept-data-loss", "--data-dir", &data_dir];
    try_command(&[&recover[..], &archive.flags()[..4]].concat()).unwrap();
    assert_owned();
    remove_data(&server);
    archive.restore(&server, &[]).unwrap();
    assert_owned();
}
