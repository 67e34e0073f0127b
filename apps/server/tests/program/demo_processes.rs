//! The demo's handling of its child processes, which these tests find through `/proc`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::bound::BOUND;
use crate::demo::{demo, folder_in};
use crate::terminal::terminal;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A running demo whose output is captured. It is killed on drop.
struct Demo {
    process: Child,
    lines: Receiver<String>,
}

impl Demo {
    fn start(flags: &[&str]) -> Self {
        let mut process = demo(flags)
            .stdout(Stdio::piped())
            .spawn()
            .expect("process should start");
        let scenario = process.stdout.take().expect("stream should be piped");
        Self::from_process(process, scenario)
    }

    /// Starts the demo in a pseudoterminal, and returns the file for sending key presses.
    fn start_in_terminal() -> (Self, File) {
        let (keyboard, terminal) = terminal();
        let mut demo = demo(&[]);
        demo.stdin(terminal.try_clone().expect("terminal should be cloned"));
        let process = demo.stdout(terminal).spawn().expect("process should start");
        let screen = keyboard.try_clone().expect("terminal should be cloned");
        (Self::from_process(process, screen), keyboard)
    }

    fn from_process(process: Child, scenario: impl Read + Send + 'static) -> Self {
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            let told = BufReader::new(scenario).lines().map_while(Result::ok);
            told.for_each(|line| drop(sender.send(line)));
        });
        Self { process, lines }
    }

    /// Waits for a line that contains `text`, and returns the output up to that line.
    fn tells(&self, text: &str) -> String {
        self.tells_within(text, TIMEOUT)
    }

    fn tells_within(&self, text: &str, timeout: Duration) -> String {
        let started_at = Instant::now();
        let mut told = String::new();
        while !told.contains(text) {
            let left = timeout.saturating_sub(started_at.elapsed());
            match self.lines.recv_timeout(left) {
                Ok(line) => told = told + &line + "\n",
                Err(error) => panic!("waiting for {text:?}: {error}; output: {told}"),
            }
        }
        told
    }

    fn ended(&mut self) -> ExitStatus {
        let mut status = None;
        wait_until("the demo exits", || {
            status = self
                .process
                .try_wait()
                .expect("failed to wait for the process");
            status.is_some()
        });
        status.expect("wait should have set a value")
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[test]
fn children_exit_when_demo_is_killed() {
    let dir = std::env::temp_dir().join(format!("little-raft-demo-test-{}", std::process::id()));
    let mut demo = Demo::start(&["--dir", &dir.display().to_string()]);
    demo.tells("2. Write");
    let children = children(&demo.process);
    assert_eq!(children.len(), 3);
    // While a replica is paused, it cannot detect that the demo has exited.
    kill_process(children[0], Signal::STOP).expect("process should be running");
    wait_until("the replica is paused", || {
        state(children[0]).as_deref() == Some("T")
    });
    demo.process.kill().expect("process should be running");
    demo.ended();
    wait_until("no child outlives the demo", || {
        !children.iter().any(|pid| lives(*pid))
    });
    drop(fs::remove_dir_all(dir));
}

#[test]
fn signal_shuts_demo_down_cleanly() {
    let mut demo = Demo::start(&[]);
    let told = demo.tells("2. Write");
    let (children, folder) = (children(&demo.process), folder_in(&told));
    assert!(folder.exists());
    kill_process(Pid::from_child(&demo.process), Signal::TERM).expect("process should be running");
    assert_eq!(demo.ended().code(), Some(130));
    assert!(children.iter().all(|pid| !lives(*pid)));
    assert!(!folder.exists(), "{} is left behind", folder.display());
}

#[test]
fn keys_control_replicas_after_the_tour() {
    let (mut demo, mut keyboard) = Demo::start_in_terminal();
    // This waits for the whole tour, in which a single step may take as long as `TIMEOUT`.
    demo.tells_within("q quits", BOUND);
    for (keys, told) in [
        ("k1", "Replica 1 was killed"),
        ("r1", "Replica 1 was restarted"),
        ("p2", "Replica 2 was paused"),
        ("c2", "Replica 2 was resumed"),
    ] {
        keyboard
            .write_all(keys.as_bytes())
            .expect("key presses should be sent");
        demo.tells(told);
    }
    let children = children(&demo.process);
    keyboard
        .write_all(b"q")
        .expect("key presses should be sent");
    assert!(demo.ended().success());
    assert!(children.iter().all(|pid| !lives(*pid)));
}

fn children(of: &Child) -> Vec<Pid> {
    let parent = of.id().to_string();
    let processes = fs::read_dir("/proc").expect("/proc should be readable");
    processes
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|pid: &i32| stat(*pid).is_some_and(|fields| fields[1] == parent))
        .filter_map(Pid::from_raw)
        .collect()
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !holds() {
        assert!(
            started_at.elapsed() < TIMEOUT,
            "timed out waiting until {what}"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns whether the process is running. A zombie process counts as exited, because its new
/// parent may not have reaped it yet.
fn lives(pid: Pid) -> bool {
    state(pid).is_some_and(|state| state != "Z")
}

fn state(pid: Pid) -> Option<String> {
    Some(stat(pid.as_raw_nonzero().get())?.swap_remove(0))
}

/// Returns the fields of `/proc/{pid}/stat`, starting with the process state.
fn stat(pid: i32) -> Option<Vec<String>> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = text.rsplit_once(") ")?;
    Some(rest.split(' ').map(Into::into).collect())
}
