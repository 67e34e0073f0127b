//! `lease keep-alive` must survive server failures and report a lost lease.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use crate::common::timeouts::{TEST_TIMEOUT, wait_with_timeout};
use crate::common::{PROGRAM, Server};
use crate::ctl::{after, retry, text};

/// A command running in the background, which is killed on drop.
struct Running {
    process: Option<Child>,
    printed: Receiver<String>,
}

impl Running {
    fn start(endpoints: &str, args: &[&str]) -> Self {
        let mut process = Command::new(PROGRAM)
            .args(["--endpoints", endpoints])
            .args(args)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("process should start");
        let lines = BufReader::new(process.stdout.take().expect("stream should be piped")).lines();
        let (sender, printed) = channel();
        std::thread::spawn(move || {
            lines.map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        let process = Some(process);
        Self { process, printed }
    }

    fn line(&mut self) -> String {
        let line = self.printed.recv_timeout(TEST_TIMEOUT);
        line.expect("command should print a line")
    }

    /// Waits for the command to exit, and returns its exit code and standard error.
    fn wait(mut self) -> (Option<i32>, String) {
        let process = self.process.take().expect("process should be running");
        let output = wait_with_timeout(process, TEST_TIMEOUT);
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

#[test]
fn keep_alive_survives_server_failure() {
    let mut servers = Server::three_with_elections(&[]);
    let urls: Vec<&str> = servers.iter().map(|server| server.client_url.as_str()).collect();
    let all = urls.join(",");
    let granted = retry(&all, &["lease", "grant", "15"]);
    let id = after(&granted, "lease ").split(' ').next().expect("output should contain an ID");
    let mut command = Running::start(&all, &["lease", "keep-alive", id]);
    let renewed = format!("lease {id} keepalived with TTL(15)");
    assert_eq!(command.line(), renewed);
    servers[0].kill();
    for _ in 0..2 {
        assert_eq!(command.line(), renewed);
    }
    retry(&all, &["lease", "revoke", id]);
    // Another renewal may have preceded the revocation.
    let last = std::iter::repeat_with(|| command.line()).find(|line| *line != renewed);
    assert_eq!(last, Some(format!("lease {id} expired or revoked.")));
    assert_eq!(command.wait(), (Some(0), String::new()));
}
