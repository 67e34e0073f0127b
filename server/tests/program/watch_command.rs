//! The `watch` command must match etcdctl's output and survive server failures.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use littleraft_api::authpb::permission::Type;
use littleraft_test_support::{skipped, until};

use crate::accounts::{Accounts, ROOT};
use crate::common::{PROGRAM, Server, temp_dir};
use crate::ctl::retry;
use crate::transcript::CHEAP_PASSWORDS;

/// A command whose output goes to a file. It is killed on drop.
struct Watcher {
    child: Child,
    printed: PathBuf,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl Watcher {
    fn start(program: &Path, args: &[&str], stdin: &str, printed: PathBuf) -> Self {
        let file = File::create(&printed).expect("file should be created");
        let mut child = Command::new(program)
            .args(args)
            .env("ETCDCTL_API", "3")
            .stdin(Stdio::piped())
            .stdout(file)
            .spawn()
            .expect("process should start");
        let input = child.stdin.as_mut().expect("stream should be piped");
        input.write_all(stdin.as_bytes()).expect("input should be written");
        Self { child, printed }
    }

    fn text(&self) -> String {
        std::fs::read_to_string(&self.printed).expect("file should be readable")
    }
}

#[test]
fn output_matches_etcdctl() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let etcdctl = Path::new(&etcd).with_file_name("etcdctl");
    let server = Server::single();
    let dir = temp_dir();
    let url = &server.client_url[..];
    for written in ["put a 1", "put a \"2", "del a", "put b 1", "put a 3"] {
        let words: Vec<&str> = written.split(' ').collect();
        retry(url, &words);
    }
    let script = "env | grep ETCD_WATCH_ | sort";
    let cases: &[(&[&str], &str, usize)] = &[
        (&["a", "--rev=1"], "", 12),
        (&["--prefix", "", "--rev=1", "--prev-kv"], "", 19),
        (&["a", "c", "--rev=4", "--hex"], "", 9),
        (&["a", "--rev=1", "--prev-kv", "-w", "json"], "", 1),
        (&["a", "--rev=1", "--", "sh", "-c", script], "", 28),
        (&["-i"], "watch --prefix a --rev 3\n", 9),
        (&["-i"], "watch future --rev=100 --prev-kv\nnonsense\nwatch b --rev=1 -- echo hi\n", 4),
    ];
    for (number, (args, stdin, lines)) in cases.iter().enumerate() {
        let args = [&["--endpoints", url, "watch"], *args].concat();
        let start = |program: &Path, name: &str| {
            let printed = dir.path().join(format!("{name}{number}"));
            Watcher::start(program, &args, stdin, printed)
        };
        let expected = start(&etcdctl, "theirs");
        let ours = start(Path::new(PROGRAM), "ours");
        until(&format!("identical output for {args:?}"), || {
            let expected = expected.text();
            let ours = ours.text();
            expected.lines().count() == *lines && expected == ours
        });
    }
}

/// etcd's Go client drops the reason of a cancellation, but reports a rejected watch.
#[test]
fn clients_report_that_a_watch_has_lost_its_permission() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let (server, dir) = (Server::single_with(&CHEAP_PASSWORDS), temp_dir());
    let url = &server.client_url[..];
    retry(url, &["put", "key", "value"]);
    let accounts = Accounts::at(url);
    accounts.add_user("ann", Some("secret"));
    accounts.add_role("reader");
    accounts.permit("reader", Type::Read, "key", "");
    accounts.grant("ann", "reader");
    accounts.enable_with_root();
    let etcdctl = Path::new(&etcd).with_file_name("etcdctl");
    let watch = |program: &Path, name| {
        let line =
            format!("exec \"$0\" --endpoints {url} --user=ann:secret watch key --rev=1 2>&1");
        let args = ["-c", &line, program.to_str().expect("path should be UTF-8")];
        Watcher::start(Path::new("sh"), &args, "", dir.path().join(name))
    };
    let watchers = [watch(&etcdctl, "theirs"), watch(Path::new(PROGRAM), "ours")];
    let all_print = |text| watchers.iter().all(|watcher| watcher.text().contains(text));
    until("the first event", || all_print("value"));
    let revoke = ["--endpoints", url, ROOT, "user", "revoke-role", "ann", "reader"];
    assert!(Command::new(&etcdctl).args(revoke).output().unwrap().status.success());
    until("the reason", || all_print("permission denied"));
}

#[test]
fn watch_resumes_on_another_server() {
    let mut servers = Server::three_with_elections(&[]);
    let dir = temp_dir();
    let urls: Vec<String> = servers.iter().map(|server| server.client_url.clone()).collect();
    let all = urls.join(",");
    // Wait for a leader, because a put during an election could be retried and produce two events.
    retry(&all, &["get", "key"]);
    retry(&all, &["put", "key", "0"]);
    let args = ["--endpoints", &all, "watch", "key", "--rev=2"];
    let program = Path::new(PROGRAM);
    let watching = Watcher::start(program, &args, "", dir.path().join("printed"));
    let mut expected = String::from("PUT\nkey\n0\n");
    until("the first event", || watching.text() == expected);
    for (lost, server) in servers[..2].iter_mut().enumerate() {
        server.kill();
        retry(&urls[2], &["get", "key"]);
        let value = format!("without {lost}");
        retry(&urls[2], &["put", "key", &value]);
        expected += &format!("PUT\nkey\n{value}\n");
        until(&format!("{expected} after {}", watching.text()), || watching.text() == expected);
        server.restart();
    }
}
