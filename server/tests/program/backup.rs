//! Backup and restore with real processes: a snapshot is saved while three servers run, and a new
//! cluster starts from it.

use std::fs;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

use littleraft_test_support::{skipped, until};
use tempfile::TempDir;

use crate::common::timeouts::{TEST_TIMEOUT, wait_with_timeout};
use crate::common::{PROGRAM, Server, free_url, temp_dir};
use crate::ctl::{after, ctl, members, retry, revision, text};
use crate::terminal::terminal;

const BUMP: i64 = 1_000_000_000;

/// Runs the binary, and returns its exit code, standard output and standard error.
fn run_command(args: &[&str]) -> (Option<i32>, String, String) {
    let output = ctl(args);
    let out = text(&output.stdout);
    let error = text(&output.stderr);
    (output.status.code(), out, error)
}

/// Returns the flags that define a server's identity and its data directory.
pub fn identity(server: &Server) -> Vec<String> {
    let flags = ["--name", "--initial-cluster", "--initial-advertise-peer-urls", "--data-dir"];
    let both = flags.map(|flag| [flag.to_owned(), server.flag(flag)]);
    both.concat()
}

pub fn restore(file: &str, server: &Server) -> (Option<i32>, String, String) {
    restore_with(file, server, &[])
}

fn restore_with(file: &str, server: &Server, extra: &[&str]) -> (Option<i32>, String, String) {
    let flags = identity(server);
    let flags = flags.iter().map(String::as_str);
    let args: Vec<&str> = ["snapshot", "restore", file]
        .into_iter()
        .chain(flags)
        .chain(extra.iter().copied())
        .collect();
    run_command(&args)
}

/// Returns the new cluster's ID from the output of a restore.
fn cluster_id(restored: &str) -> String {
    let id = after(restored, " of cluster ").split(',').next();
    id.expect("output should contain an ID").to_owned()
}

/// Returns what a command writes to standard error when that is a terminal.
fn terminal_output(args: &[&str]) -> String {
    let (mut user, program) = terminal();
    let mut command = Command::new(PROGRAM);
    // Progress bars are hidden unless `TERM` is set.
    command.args(args).env("TERM", "xterm");
    let command = command.stdout(Stdio::null()).stderr(program);
    wait_with_timeout(command.spawn().expect("process should start"), TEST_TIMEOUT);
    let mut output = [0; 1024];
    let length = user.read(&mut output).expect("terminal should have output");
    text(&output[..length])
}

fn remove_data(server: &Server) {
    fs::remove_dir_all(server.flag("--data-dir")).expect("path should exist");
}

fn get_at_revision(endpoint: &str, key: &str, revision: i64) -> (Option<i32>, String, String) {
    let revision = format!("--rev={revision}");
    run_command(&["--endpoints", endpoint, "get", key, &revision])
}

#[test]
fn restored_cluster_starts_from_backup_and_rejects_old_members() {
    let mut servers = Server::three_with_elections(&[]);
    let urls: Vec<String> = servers.iter().map(|server| server.client_url.clone()).collect();
    let all = urls.join(",");
    for n in 0..30 {
        retry(&all, &["put", &format!("key{n}"), &format!("value{n}")]);
    }
    retry(&urls[0], &["get", "key29"]);
    let saved_at = revision(&urls[0]);
    let dir = temp_dir();
    let file = dir.path().join("copy").display().to_string();
    let saved = retry(&urls[0], &["snapshot", "save", &file]);
    assert_eq!(saved, format!("Snapshot saved at {file}\n"));
    assert!(terminal_output(&["snapshot", "status", &file]).contains("checking"));
    let (_, status, _) = run_command(&["snapshot", "status", &file, "--write-out=json"]);
    assert_eq!(after(&status, "\"revision\":").split(',').next(), Some(&*saved_at.to_string()));
    assert_eq!(after(&status, "\"totalKey\":").split(',').next(), Some("30"));

    // These writes are acknowledged, but they are not in the snapshot.
    for n in 0..10 {
        retry(&all, &["put", "key0", &format!("later{n}")]);
    }
    let last_revision = revision(&urls[0]);
    // A put may have been retried.
    assert!(last_revision >= saved_at + 10);

    // Restore only the first server. The two old servers still form a quorum.
    let dir = servers[0].flag("--data-dir");
    let (code, _, error) = restore(&file, &servers[0]);
    assert_eq!(code, Some(1));
    let exists =
        format!("{dir} already exists and is not empty; move it aside, or specify a new one\n");
    assert_eq!(error, format!("little-raft: {exists}"));
    servers[0].kill();
    remove_data(&servers[0]);
    let (code, restored, error) = restore(&file, &servers[0]);
    assert_eq!((code, error), (Some(0), String::new()));
    let new = cluster_id(&restored);
    servers[0].restart();
    until("the restored server to be rejected", || {
        servers[0].logged().contains("the cluster that it replaces is still working")
    });
    let others = urls[1..].join(",");
    retry(&others, &["put", "key0", "of the old"]);
    let (code, _, _) =
        run_command(&["--endpoints", &urls[0], "--command-timeout=1s", "get", "key0"]);
    assert_eq!(code, Some(1), "the restored server should have no quorum");

    // The other servers are restored from the same file.
    let saved = temp_dir();
    for server in &mut servers[1..] {
        server.kill();
    }
    fs::rename(servers[2].flag("--data-dir"), saved.path().join("data"))
        .expect("rename should succeed");
    remove_data(&servers[1]);
    for server in &mut servers[1..] {
        let (code, again, error) = restore(&file, server);
        assert_eq!((code, error), (Some(0), String::new()));
        assert_eq!(cluster_id(&again), new);
        server.restart();
    }
    for n in 0..30 {
        let key = format!("key{n}");
        let value = format!("value{n}");
        assert_eq!(retry(&all, &["get", &key]), format!("{key}\n{value}\n"));
    }
    // The new cluster never reuses a revision of the old cluster, so a client that has cached an
    // old revision cannot read different data at that revision.
    assert_eq!(revision(&urls[1]), saved_at + BUMP);
    assert!(revision(&urls[1]) > last_revision);
    for old in [2, saved_at, last_revision, last_revision + 1] {
        let (code, _, error) = get_at_revision(&urls[2], "key0", old);
        assert_eq!(code, Some(1));
        assert!(error.contains("required revision has been compacted"), "{error}");
    }
    retry(&all, &["put", "key0", "of the new"]);
    let newest = revision(&urls[0]);
    assert!(newest > saved_at + BUMP);

    // A new member receives the restored state, including the revisions, even though that state is
    // not in the log.
    let url = free_url();
    retry(&all, &["member", "add", "four", "--peer-urls", &url]);
    let four = Server::joining("four", &url, &servers[0].flag("--initial-cluster"), &[]);
    until("the new member to become a voter", || {
        let rows = members(&urls[0]);
        let row = rows.iter().find(|row| row.contains(&url));
        row.is_some_and(|row| row.contains(", started, ") && row.ends_with(", false"))
    });
    assert_eq!(retry(&four.client_url, &["get", "key29"]), "key29\nvalue29\n");
    assert_eq!(revision(&four.client_url), newest);

    // Restart an old server with its original data. The new servers reject its connections and keep
    // serving requests.
    servers[2].kill();
    remove_data(&servers[2]);
    fs::rename(saved.path().join("data"), servers[2].flag("--data-dir"))
        .expect("directory should be moved back");
    let before = servers[2].logged().len();
    servers[2].restart();
    until("the old server to be rejected", || {
        servers[2].logged()[before..]
            .contains(&format!("it belongs to cluster {new}, this replica to"))
            || servers[1].logged().contains(&format!(", this replica to {new}"))
    });
    let (code, _, _) =
        run_command(&["--endpoints", &urls[2], "--command-timeout=1s", "get", "key0"]);
    assert_eq!(code, Some(1));
    retry(&urls[0], &["put", "without", "it"]);
    assert_eq!(retry(&urls[1], &["get", "without"]), "without\nit\n");
}

#[test]
fn restored_server_stops_if_the_old_majority_returns() {
    let mut servers = Server::three_with_elections(&[]);
    let dir = temp_dir();
    let file = dir.path().join("copy").display().to_string();
    retry(&servers[0].client_url, &["put", "key", "value"]);
    retry(&servers[0].client_url, &["snapshot", "save", &file]);
    servers.iter_mut().for_each(Server::kill);
    remove_data(&servers[0]);
    let alone = format!("{}={}", servers[0].flag("--name"), servers[0].flag("--listen-peer-urls"));
    let mut flags = identity(&servers[0]);
    flags[3] = alone;
    let flags = flags.iter().map(String::as_str);
    let args: Vec<_> = ["snapshot", "restore", &file].into_iter().chain(flags).collect();
    assert_eq!(run_command(&args).0, Some(0));
    servers[0].restart();
    retry(&servers[0].client_url, &["put", "key", "of the new"]);

    servers[1..].iter_mut().for_each(Server::restart);
    until("the restored server to stop", || {
        servers[0].logged().contains("of the cluster that it replaces is still working")
    });
}

/// Writes one key, takes a backup and kills the server. Returns the server and the backup's
/// directory and path.
fn save_backup_and_kill() -> (Server, TempDir, String) {
    let mut one = Server::single_with(&["--name", "default"]);
    retry(&one.client_url, &["put", "key", "value"]);
    let dir = temp_dir();
    let file = dir.path().join("copy").display().to_string();
    retry(&one.client_url, &["snapshot", "save", &file]);
    one.kill();
    (one, dir, file)
}

#[test]
fn backup_does_not_replace_that_of_another_cluster() {
    let (_old, _dir, file) = save_backup_and_kill();
    let good = fs::read(&file).unwrap();
    let other = Server::single();
    for _ in 0..2 {
        retry(&other.client_url, &["put", "key", "other"]);
        retry(&other.client_url, &["snapshot", "save", &file]);
    }
    assert!(fs::read(format!("{file}.kept-1")).unwrap() == good);
    assert!(!Path::new(&format!("{file}.kept-2")).exists());
}

#[test]
fn backup_does_not_take_the_place_of_another_file() {
    let (server, dir) = (Server::single(), temp_dir());
    let file = dir.path().join("config.yml").display().to_string();
    fs::write(&file, "name: one").unwrap();
    retry(&server.client_url, &["put", "key", "value"]);
    let output = ctl(&["--endpoints", &server.client_url, "snapshot", "save", &file]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("not a backup"), "{output:?}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "name: one");
}

#[test]
fn backup_does_not_replace_a_link() {
    let (mut one, _dir, file) = save_backup_and_kill();
    one.restart();
    retry(&one.client_url, &["get", "key"]);
    let link = format!("{file}.link");
    std::os::unix::fs::symlink(&file, &link).unwrap();
    let (code, _, error) =
        run_command(&["--endpoints", &one.client_url, "snapshot", "save", &link]);
    assert_eq!(code, Some(1), "{error}");
    assert!(Path::new(&link).is_symlink());
}

#[test]
fn each_restore_of_a_sole_member_is_another_cluster() {
    let (one, _dir, file) = save_backup_and_kill();
    let ids = [(); 2].map(|()| {
        remove_data(&one);
        cluster_id(&restore(&file, &one).1)
    });
    assert_ne!(ids[0], ids[1]);
}

/// The server must reject a data directory left by an interrupted restore, and retrying the restore
/// must succeed.
#[test]
fn interrupted_restore_can_be_retried() {
    let (mut one, _dir, file) = save_backup_and_kill();
    let dir = one.flag("--data-dir");
    remove_data(&one);
    let partial = format!("{dir}/restoring/partial");
    fs::create_dir_all(&partial).expect("directory should be created");
    let (_, _, error) = run_command(&[
        "serve",
        "--data-dir",
        &dir,
        "--listen-client-urls",
        &one.client_url,
        "--listen-peer-urls",
        &one.flag("--listen-peer-urls"),
    ]);
    assert!(error.contains("is incomplete"), "{error}");
    let (code, _, error) = restore(&file, &one);
    assert_eq!((code, error), (Some(0), String::new()));
    assert!(!Path::new(&partial).exists());
    one.restart();
    assert_eq!(retry(&one.client_url, &["get", "key"]), "key\nvalue\n");
    assert!(revision(&one.client_url) > BUMP);
}

/// If the data directory is a mount point, it already exists before the restore and cannot be
/// replaced.
#[test]
fn restore_into_existing_empty_directory() {
    let (mut one, _dir, file) = save_backup_and_kill();
    remove_data(&one);
    let dir = one.flag("--data-dir");
    // The second directory is left over from an interrupted restore.
    for inside in ["lost+found", "restoring/partial"] {
        fs::create_dir_all(Path::new(&dir).join(inside)).expect("directory should be created");
    }
    let before = fs::metadata(&dir).expect("path should exist").ino();
    let (code, _, error) = restore(&file, &one);
    assert_eq!((code, error), (Some(0), String::new()));
    assert_eq!(fs::metadata(&dir).expect("path should exist").ino(), before);
    assert!(!Path::new(&dir).join("restoring").exists());
    let (code, _, _) = restore(&file, &one);
    assert_eq!(code, Some(1), "a second restore should not overwrite the data");
    one.restart();
    assert_eq!(retry(&one.client_url, &["get", "key"]), "key\nvalue\n");
}

#[test]
fn dry_run_creates_no_data_directory() {
    let (one, _dir, file) = save_backup_and_kill();
    let (code, _, error) = restore_with(&file, &one, &["--dry-run"]);
    assert!(code == Some(1) && error.contains("is not empty"), "{error}");
    remove_data(&one);
    let (code, report, error) = restore_with(&file, &one, &["--dry-run"]);
    assert_eq!((code, error), (Some(0), String::new()));
    assert!(report.starts_with("can be restored: revision "), "{report}");
    assert!(!Path::new(&one.flag("--data-dir")).exists());
}

/// A member whose flags name no peers records its token instead.
#[test]
fn restore_without_the_cluster_token_is_reported() {
    const WARNING: &str = "cluster token differs";
    let (mut one, _dir, file) = save_backup_and_kill();
    one.set_flag("--initial-cluster-token", "prod");
    let alone = one.flag("--initial-cluster");
    let with_peer = format!("{alone},other={}", free_url());
    for (flags, is_reported) in [(&["--initial-cluster-token=prod"][..], false), (&[], true)] {
        remove_data(&one);
        one.set_flag("--initial-cluster", &alone);
        assert_eq!(restore_with(&file, &one, flags).0, Some(0));
        one.set_flag("--initial-cluster", &with_peer);
        one.restart();
        retry(&one.client_url, &["get", "key"]);
        assert_eq!(one.logged().contains(WARNING), is_reported);
        one.kill();
    }
}

#[test]
fn offline_commands_as_root_preserve_ownership() {
    const OWNER: &str = "65534";
    let mut servers = Server::three();
    let dir = temp_dir();
    let file = dir.path().join("copy").display().to_string();
    retry(&servers[0].client_url, &["put", "key", "value"]);
    retry(&servers[0].client_url, &["snapshot", "save", &file]);
    servers.iter_mut().for_each(Server::kill);
    let one = servers.remove(0);
    let data_dir = one.flag("--data-dir");
    let mut chown = Command::new("chown");
    chown.args(["-R", OWNER]).arg(one.dir.path());
    if !chown.output().expect("chown should start").status.success() {
        return skipped("changing an owner requires root");
    }
    let assert_owned = || {
        let found = Command::new("find").args([&data_dir, "-user", "root"]).output();
        assert_eq!(text(&found.expect("find should start").stdout), "");
    };
    let recover = ["recover", "--accept-data-loss", "--data-dir", &data_dir];
    assert_eq!(run_command(&recover).0, Some(0));
    assert_owned();
    remove_data(&one);
    assert_eq!(restore(&file, &one).0, Some(0));
    assert_owned();
}

#[test]
fn truncated_or_corrupt_backup_is_rejected() {
    let one = Server::single_with(&["--name", "default"]);
    for n in 0..20 {
        retry(&one.client_url, &["put", &format!("key{n}"), "value"]);
    }
    let dir = temp_dir();
    let file = dir.path().join("copy").display().to_string();
    retry(&one.client_url, &["snapshot", "save", &file]);
    let intact = fs::read(&file).expect("path should exist");
    assert_eq!(intact.len() % 512, 32);
    let data_dir = dir.path().join("new").display().to_string();
    let rejected = |bytes: &[u8], what: &str| {
        fs::write(&file, bytes).expect("write should succeed");
        let restore = ["snapshot", "restore", &file, "--data-dir", &data_dir];
        for args in [&["snapshot", "status", &file][..], &restore] {
            let (code, out, error) = run_command(args);
            assert_eq!((code, out), (Some(3), String::new()), "{error}");
            assert!(error.contains(what), "{error}");
        }
        assert!(!Path::new(&data_dir).exists());
    };
    rejected(b"", "not a backup, or is truncated");
    rejected(&intact[..intact.len() - 1], "not a backup, or is truncated");
    rejected(&intact[..544], "SHA-256 checksum mismatch");
    for at in (0..intact.len()).step_by(97) {
        let mut other = intact.clone();
        other[at] ^= 4;
        rejected(&other, "SHA-256 checksum mismatch");
    }
    let missing = dir.path().join("nowhere").display().to_string();
    let (code, _, error) = run_command(&["snapshot", "status", &missing]);
    assert_eq!(code, Some(1), "{error}");
    let (code, _, _) =
        run_command(&["snapshot", "restore", &file, "--name", "x", "--initial-cluster", "y"]);
    assert_eq!(code, Some(2));
    // If the server can't be reached, no file is created.
    let (code, _, _) = run_command(&["--endpoints", "127.0.0.1:1", "snapshot", "save", &missing]);
    assert_eq!(code, Some(1));
    assert!(
        !Path::new(&missing).exists()
            && !Path::new(&format!("{missing}.little-raft-part")).exists()
    );
}
