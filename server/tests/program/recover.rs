//! Tests quorum-loss recovery with real processes: after two of three servers are permanently lost,
//! the cluster is recovered from the remaining server.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use littleraft_test_support::until;

use crate::common::{Server, free_url, temp_dir};
use crate::ctl::{after, ctl, members, retry, revision, text};

fn recover(dir: &str, flags: &[&str]) -> (Option<i32>, String, String) {
    let output = ctl(&[&["recover", "--data-dir", dir], flags].concat());
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

const CONFIRM: &[&str] = &["--accept-data-loss"];

/// Returns every file below `dir` with its content.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("path should be readable") {
        let path = entry.expect("path should be readable").path();
        if path.is_dir() {
            found.append(&mut contents(&path));
        } else {
            let bytes = fs::read(&path).expect("path should be readable");
            found.insert(path, bytes);
        }
    }
    found
}

#[test]
fn cluster_recovers_from_its_last_member() {
    let mut servers = Server::three_with_elections(&[]);
    let urls: Vec<String> = servers.iter().map(|server| server.client_url.clone()).collect();
    let all = urls.join(",");
    let first = urls[0].clone();
    for n in 0..30 {
        retry(&all, &["put", &format!("key{n}"), &format!("value{n}")]);
    }
    assert_eq!(retry(&first, &["get", "key29"]), "key29\nvalue29\n");
    let last_revision = revision(&first);
    let dir = servers[0].flag("--data-dir");
    let peer = servers[0].flag("--listen-peer-urls");

    // The server is still running, so the command fails before any other check.
    for flags in [&[][..], CONFIRM] {
        let (code, out, error) = recover(&dir, flags);
        let logged = format!(
            "little-raft: data directory {dir} is in use by another running process; stop that process first\n"
        );
        assert_eq!((code, out, error), (Some(1), String::new(), logged));
    }
    servers.iter_mut().for_each(Server::kill);

    // Without the confirmation flag, the command only prints a report and changes nothing.
    let before = contents(Path::new(&dir));
    let (code, report, error) = recover(&dir, &[]);
    assert_eq!(contents(Path::new(&dir)), before);
    assert_eq!((code, error), (Some(0), String::new()));
    let old = after(&report, ", of cluster ").to_owned();
    let id = after(&report, "replica ").split(' ').next().expect("output should contain an ID");
    let position = after(&report, "ends at ")
        .split([';', ','])
        .next()
        .expect("output should contain a log position");
    for line in [
        format!("replica {id} in {dir}, of cluster {old}\n"),
        format!("{id} {} (this member)\n", peer.trim_start_matches("http://")),
        "\n  snapshot:   none\n".into(),
        format!(
            "little-raft recover --data-dir {dir} --accept-data-loss makes it the only member of a new cluster:\n\
             - entries on other members after {position} are lost, even if they were acknowledged\n"
        ),
        "- revisions are bumped by 1000000000, above any that other members may have served; earlier revisions are marked compacted\n"
            .into(),
        "- the other members cannot rejoin: stop them permanently, and move their data directories aside before adding them again\n\
         If several members survived, recover only the one whose log ends with the highest term, and then the highest \
         index.\nNothing was changed yet.\n"
            .into(),
    ] {
        assert!(report.contains(&line), "no {line:?} in: {report}");
    }

    let (code, done, error) = recover(&dir, CONFIRM);
    assert_eq!((code, error), (Some(0), String::new()), "{done}");
    let new = after(&done, " is the only member of cluster ");
    let new = new.split(' ').next().expect("output should contain an ID").to_owned();
    assert_ne!(new, old);
    for line in [
        format!(
            "recovered: {id} is the only member of cluster {new} now, and has kept its entire log\n"
        ),
        format!("  little-raft serve --data-dir {dir} ...\n"),
        "  little-raft member add NAME --peer-urls=http://HOST:PORT\n".into(),
    ] {
        assert!(done.contains(&line), "no {line:?} in: {done}");
    }
    // A second recovery reports the same cluster.
    let (code, again, _) = recover(&dir, CONFIRM);
    assert_eq!(code, Some(0));
    assert!(again.contains(&format!("of cluster {new} now")), "{again}");

    // The server restarts with its old flags, which name all initial members.
    servers[0].restart();
    for n in 0..30 {
        let key = format!("key{n}");
        let value = format!("value{n}");
        assert_eq!(retry(&first, &["get", &key]), format!("{key}\n{value}\n"));
    }
    // The recovered cluster skips ahead to a much higher revision, so that an old revision never
    // refers to different data.
    assert!(revision(&first) >= last_revision + 1_000_000_000);
    for old in [2, last_revision, last_revision + 1, last_revision + 999_999_999] {
        let output = ctl(&["--endpoints", &first, "get", "key0", &format!("--rev={old}")]);
        let error = text(&output.stderr);
        assert!(error.contains("required revision has been compacted"), "{error}");
    }
    retry(&first, &["put", "alone", "yes"]);
    let rows = members(&first);
    assert_eq!(rows.len(), 1, "{rows:?}");
    assert!(rows[0].starts_with(&format!("{id}, started, m0, {peer}, ")));
    let logged = servers[0].logged();
    assert!(logged.contains("the --initial-* flags are ignored"), "{logged}");

    // A lost server returns, but has no majority.
    servers[1].restart();
    until("the old member to be rejected", || {
        let logged = servers[0].logged();
        logged.contains("cannot use replica")
            && logged.contains(&format!("it belongs to cluster {old}, this replica to {new}"))
    });
    assert_eq!(retry(&first, &["get", "alone"]), "alone\nyes\n");
    assert_eq!(members(&first), rows);
    servers[1].kill();

    // Two servers join the recovered cluster: a new server, and an old server whose data directory
    // was wiped.
    let url = free_url();
    retry(&first, &["member", "add", "four", "--peer-urls", &url]);
    let four = Server::joining("four", &url, &format!("m0={peer}"), &[]);
    let votes = |url: &str| {
        let rows = members(&first);
        let row = rows.iter().find(|row| row.contains(url));
        row.is_some_and(|row| row.contains(", started, ") && row.ends_with(", false"))
    };
    until("the new member to become a voter", || votes(&url));
    assert_eq!(retry(&four.client_url, &["get", "alone"]), "alone\nyes\n");
    assert_eq!(revision(&four.client_url), revision(&first));

    let second = servers[1].flag("--listen-peer-urls");
    fs::remove_dir_all(servers[1].flag("--data-dir")).expect("path should exist");
    retry(&first, &["member", "add", "m1", "--peer-urls", &second]);
    servers[1].set_flag("--initial-cluster-state", "existing");
    servers[1].set_flag("--initial-cluster", &format!("m0={peer},four={url},m1={second}"));
    servers[1].restart();
    until("the new member to become a voter", || votes(&second));
    assert_eq!(retry(&urls[1], &["get", "alone"]), "alone\nyes\n");

    // The cluster now works without the recovered server.
    servers[0].kill();
    retry(&four.client_url, &["put", "without", "it"]);
    servers[0].restart();
    assert_eq!(retry(&first, &["get", "without"]), "without\nit\n");
}

#[test]
fn unrecoverable_directory_is_reported() {
    let dir = temp_dir();
    let missing = dir.path().join("nowhere");
    let (code, out, error) = recover(&missing.display().to_string(), CONFIRM);
    let logged = format!("{} contains no replica data; ", missing.display());
    assert!(error.contains(&logged), "{error}");
    assert_eq!((code, out), (Some(1), String::new()));
    assert!(!missing.exists());
    let output = ctl(&["recover"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("--data-dir <DATA_DIR>"));

    // A single-server cluster cannot lose its quorum, so there is nothing to recover.
    let mut server = Server::single();
    retry(&server.client_url, &["put", "key", "value"]);
    server.kill();
    let dir = server.flag("--data-dir");
    let (code, _, error) = recover(&dir, CONFIRM);
    assert_eq!(code, Some(1));
    assert!(error.contains("is already the only voter; there is nothing to recover"), "{error}");
    server.restart();
    assert_eq!(retry(&server.client_url, &["get", "key"]), "key\nvalue\n");

    // Recovery rejects corrupt files and files in a newer format. Write twice, because a corrupt
    // log record is detected only if a valid record follows it; otherwise it is treated as a torn
    // write.
    let mut servers = Server::three();
    retry(&servers[0].client_url, &["put", "key", "value"]);
    retry(&servers[0].client_url, &["put", "key", "again"]);
    servers.iter_mut().for_each(Server::kill);
    let dir = servers[0].flag("--data-dir");
    let files: [(&str, &[usize], i32, &str); 4] = [
        (
            "identity",
            &[8, 12],
            1,
            "identity has format version 99, but this binary reads version 13",
        ),
        ("identity", &[20], 3, "identity is corrupt at byte 0"),
        // Corrupt both slots of the manifest, because one intact slot is enough to read it.
        ("manifest", &[0, 4096], 3, "manifest is corrupt at byte 0"),
        ("0000000000000001.wal", &[110], 3, "0000000000000001.wal is corrupt at byte 96"),
    ];
    for (file, offsets, code, message) in files {
        let path = Path::new(&dir).join(file);
        let intact = fs::read(&path).expect("path should exist");
        let mut other = intact.clone();
        for &at in offsets {
            // A checksum byte may already be 99.
            other[at] = if intact[at] == 99 { 98 } else { 99 };
        }
        fs::write(&path, &other).expect("write should succeed");
        let before = contents(Path::new(&dir));
        for flags in [&[][..], CONFIRM] {
            let (actual_code, _, error) = recover(&dir, flags);
            assert!(error.contains(message), "{file}: {error}");
            assert_eq!(actual_code, Some(code), "{file}: {error}");
        }
        assert_eq!(contents(Path::new(&dir)), before, "{file}");
        fs::write(&path, intact).expect("write should succeed");
    }
    // The store is checked before anything is changed.
    let store = Path::new(&dir).join("state/store.redb");
    let intact = fs::read(&store).expect("path should exist");
    fs::write(&store, "no database at all").expect("write should succeed");
    let (code, _, error) = recover(&dir, CONFIRM);
    assert_eq!(code, Some(3), "{error}");
    assert!(error.contains("store.redb is corrupt"), "{error}");
    fs::write(&store, intact).expect("write should succeed");
    let (code, report, _) = recover(&dir, CONFIRM);
    assert_eq!(code, Some(0), "{report}");
}
