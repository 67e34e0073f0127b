//! `lock`, `elect` and `lease` must survive server failures, handle signals and report a lost
//! lease.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, channel};

use rustix::process::{Pid, Signal, kill_process};

use crate::bound::{BOUND, ended};
use crate::common::Server;
use crate::ctl::{after, ctl, soon, text, until};

/// A command running in the background, which is killed on drop.
struct Running {
    process: Option<Child>,
    printed: Receiver<String>,
}

impl Running {
    fn start(endpoints: &str, args: &[&str]) -> Self {
        let mut process = Command::new(env!("CARGO_BIN_EXE_little-raft"))
            .args(["--endpoints", endpoints])
            .args(args)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("process should start");
        let lines = BufReader::new(process.stdout.take().expect("stream should be piped")).lines();
        let (sender, printed) = channel();
        std::thread::spawn(move || {
            lines
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        let process = Some(process);
        Self { process, printed }
    }

    fn line(&mut self) -> String {
        let line = self.printed.recv_timeout(BOUND);
        line.expect("command should print a line")
    }

    fn signal(&self, signal: Signal) {
        let process = self.process.as_ref().expect("process should be running");
        kill_process(Pid::from_child(process), signal).expect("process should be running");
    }

    /// Waits for the command to exit, and returns its exit code and standard error.
    fn end(mut self) -> (Option<i32>, String) {
        let process = self.process.take().expect("process should be running");
        let output = ended(process, BOUND);
        (output.status.code(), text(&output.stderr))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            drop(process.kill());
            drop(process.wait());
        }
    }
}

fn run(server: &Server, args: &[&str]) -> Output {
    ctl(&[&["--endpoints", &server.client_url], args].concat())
}

fn keys(server: &Server) -> Vec<String> {
    let keys = soon(&server.client_url, &["get", "--prefix", "", "--keys-only"]);
    keys.lines().step_by(2).map(Into::into).collect()
}

#[test]
fn lock_is_held_while_command_runs() {
    let server = Server::ours();
    soon(&server.client_url, &["get", "key"]);
    let inside = "echo $ETCD_LOCK_KEY $ETCD_LOCK_REV; exit 7";
    let output = run(&server, &["lock", "door", "--ttl=20", "sh", "-c", inside]);
    let printed = text(&output.stdout);
    assert!(printed.starts_with("door/"), "{output:?}");
    assert!(printed.ends_with(" 2\n"), "{printed}");
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    // Neither the key nor the lease remains.
    assert_eq!(keys(&server), Vec::<String>::new());
    let leases = soon(&server.client_url, &["lease", "list"]);
    assert_eq!(leases, "found 0 leases\n");
}

#[test]
fn waiter_takes_over_when_holder_is_stopped() {
    let server = Server::ours();
    soon(&server.client_url, &["get", "key"]);
    for (command, value) in [("lock", None), ("elect", Some("me"))] {
        let args: Vec<&str> = [command, "name"].into_iter().chain(value).collect();
        let mut first = Running::start(&server.client_url, &args);
        let key = first.line();
        assert!(key.starts_with("name/"), "{key}");
        assert_eq!(first.line(), value.unwrap_or_default());
        let mut second = Running::start(&server.client_url, &args);
        until("two contenders", || keys(&server).len() == 2);
        let third = Running::start(&server.client_url, &args);
        until("three contenders", || keys(&server).len() == 3);

        // A client that is interrupted while waiting leaves the queue.
        third.signal(Signal::INT);
        let stopped = "little-raft: interrupted while waiting for the lock or leadership\n";
        assert_eq!(third.end(), (Some(1), stopped.into()));
        first.signal(Signal::TERM);
        assert_eq!(first.end(), (Some(0), String::new()));
        let key = second.line();
        assert_eq!(keys(&server), [key]);
        second.signal(Signal::INT);
        assert_eq!(second.end(), (Some(0), String::new()));
    }
}

#[test]
fn signal_terminates_command_under_lock() {
    let server = Server::ours();
    soon(&server.client_url, &["get", "key"]);
    let inside = "trap 'exit 3' TERM; echo runs; while :; do sleep 0.05; done";
    let args = ["lock", "door", "sh", "-c", inside];
    let mut holder = Running::start(&server.client_url, &args);
    assert_eq!(holder.line(), "runs");
    holder.signal(Signal::TERM);
    let failed = "little-raft: the command failed: exit status: 3\n";
    assert_eq!(holder.end(), (Some(3), failed.into()));
    assert_eq!(keys(&server), Vec::<String>::new());
}

#[test]
fn lost_lock_terminates_command() {
    let server = Server::ours();
    soon(&server.client_url, &["get", "key"]);
    let inside = "echo $ETCD_LOCK_KEY; exec sleep 1000";
    let args = ["lock", "door", "--ttl=9", "sh", "-c", inside];
    let mut holder = Running::start(&server.client_url, &args);
    let key = holder.line();
    let lease = key
        .strip_prefix("door/")
        .expect("key should start with the lock name");
    soon(&server.client_url, &["lease", "revoke", lease]);
    let (code, logged) = holder.end();
    assert_eq!(code, Some(1), "{logged}");
    let lost = "session expired: the lease expired or was revoked";
    assert!(logged.contains(lost), "{logged}");
}

#[test]
fn keep_alive_survives_server_failure() {
    let mut servers = Server::three_with_elections(&[]);
    let urls: Vec<&str> = servers
        .iter()
        .map(|server| server.client_url.as_str())
        .collect();
    let all = urls.join(",");
    let granted = soon(&all, &["lease", "grant", "15"]);
    let id = after(&granted, "lease ")
        .split(' ')
        .next()
        .expect("output should contain an ID");
    let mut keeper = Running::start(&all, &["lease", "keep-alive", id]);
    let kept = format!("lease {id} keepalived with TTL(15)");
    assert_eq!(keeper.line(), kept);
    servers[0].kill();
    for _ in 0..2 {
        assert_eq!(keeper.line(), kept);
    }
    soon(&all, &["lease", "revoke", id]);
    // Another renewal may have preceded the revocation.
    let last = std::iter::repeat_with(|| keeper.line()).find(|line| *line != kept);
    assert_eq!(last, Some(format!("lease {id} expired or revoked.")));
    assert_eq!(keeper.end(), (Some(0), String::new()));
}

#[test]
fn listener_observes_each_leader() {
    let server = Server::ours();
    soon(&server.client_url, &["get", "key"]);
    let mut listener = Running::start(&server.client_url, &["elect", "--listen", "crown"]);
    for value in ["ann", "bob"] {
        let mut leader = Running::start(&server.client_url, &["elect", "crown", value]);
        let key = leader.line();
        assert_eq!([listener.line(), listener.line()], [key, value.into()]);
        leader.signal(Signal::TERM);
        leader.end();
    }
    listener.signal(Signal::INT);
    assert_eq!(listener.end(), (Some(0), String::new()));
}
