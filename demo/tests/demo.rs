//! The demo as a user runs it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use littleraft_dashboard::frame::{Condition, Frame, MemberRole};
use littleraft_test_support::until;
use serde_json::json;
use tempfile::TempDir;

/// A timeout that only detects a hang.
const TIMEOUT: Duration = Duration::from_secs(120);

fn demo(option: &str, dir: &TempDir) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_littleraft-demo"));
    command.arg(option).env("TMPDIR", dir.path());
    command
}

/// A demo without a tour, which is killed on drop.
struct Running {
    process: Child,
    address: String,
    _stdout: BufReader<ChildStdout>,
    _dir: TempDir,
}

impl Running {
    fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let mut command = demo("--no-tour", &dir);
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut stdout = BufReader::new(process.stdout.take().unwrap());
        let mut lines = stdout.by_ref().lines().map(Result::unwrap);
        let address = lines.find_map(|line| Some(line.split_once("http://")?.1.to_owned()));
        assert!(lines.any(|line| line.starts_with("Your turn")));
        Self { process, address: address.unwrap(), _stdout: stdout, _dir: dir }
    }

    /// Returns the dashboard's port. The HTTP port of each replica follows at the offset of its ID.
    fn port(&self) -> u16 {
        self.address.rsplit_once(':').unwrap().1.parse().unwrap()
    }

    /// HTTP/1.0 avoids chunked encoding.
    fn send(&self, request: &str, body: &str) -> BufReader<TcpStream> {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let length = body.len();
        let headers = format!("Content-Type: application/json\r\nContent-Length: {length}");
        let request = format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();
        BufReader::new(stream)
    }

    /// Repeats a request until it succeeds, because it fails during an election.
    fn request(&self, request: &str, body: &str) -> String {
        let mut response = String::new();
        until(request, || {
            response = std::io::read_to_string(self.send(request, body)).unwrap();
            response.starts_with("HTTP/1.0 200")
        });
        response
    }

    fn click(&self, action: &str, replica: &str) {
        let body = json!({ "action": action, "replica": replica });
        self.request("POST /do", &body.to_string());
    }

    /// Waits until the dashboard shows exactly these replicas, all of them as voters.
    fn await_replicas(&self, expected: &[(&str, Condition)]) {
        let since = littleraft_dashboard::now();
        let deadline = Instant::now() + TIMEOUT;
        for line in self.send("GET /frames", "").lines().map(Result::unwrap) {
            let Some(json) = line.strip_prefix("data: ") else {
                continue;
            };
            let frame: Frame = serde_json::from_str(json).unwrap();
            let voters = frame.replicas.iter().filter(|replica| replica.role == MemberRole::Voter);
            let shown: Vec<_> = voters.map(|replica| (&*replica.id, replica.condition)).collect();
            if frame.time > since && shown == expected && shown.len() == frame.replicas.len() {
                return;
            }
            assert!(Instant::now() < deadline, "{shown:?} is not {expected:?}");
        }
        panic!("the stream has ended");
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[test]
fn tour_verifies_all_writes_and_removes_its_directory() {
    let dir = TempDir::new().unwrap();
    let output = demo("--tour", &dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.ends_with("none was lost or applied twice.\n"), "{stdout}");
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

#[cfg(unix)]
#[test]
fn buttons_break_and_replace_replicas() {
    use Condition::{CutOff, Down, Paused, Runs};
    let demo = Running::start();
    demo.request("POST /keys/greeting", "hello");
    for (action, condition, undo) in
        [("pause", Paused, "resume"), ("cut-off", CutOff, "reconnect"), ("kill", Down, "start")]
    {
        demo.await_replicas(&[("1", Runs), ("2", Runs), ("3", Runs)]);
        demo.click(action, "2");
        demo.await_replicas(&[("1", Runs), ("2", condition), ("3", Runs)]);
        demo.click(undo, "2");
    }
    demo.click("add", "");
    demo.await_replicas(&[("1", Runs), ("2", Runs), ("3", Runs), ("4", Runs)]);
    demo.click("kill", "1");
    demo.click("replace", "1");
    demo.await_replicas(&[("2", Runs), ("3", Runs), ("4", Runs), ("5", Runs)]);
    assert!(demo.request("GET /keys/greeting", "").ends_with("hello\n"));
}

#[test]
fn partitioned_replica_loses_its_leader() {
    let demo = Running::start();
    let has_leader = || {
        let mut stream = TcpStream::connect(("127.0.0.1", demo.port() + 2)).unwrap();
        stream.write_all(b"GET /status HTTP/1.0\r\n\r\n").unwrap();
        !std::io::read_to_string(stream).unwrap().contains(r#""leader":null"#)
    };
    demo.await_replicas(&["1", "2", "3"].map(|id| (id, Condition::Runs)));
    demo.click("cut-off", "2");
    until("replica 2 to lose its leader", || !has_leader());
    demo.click("reconnect", "2");
    until("replica 2 to find the leader", has_leader);
}

#[test]
fn replicas_exit_when_the_demo_is_killed() {
    let demo = Running::start();
    let connect = |id| TcpStream::connect(("127.0.0.1", demo.port() + id));
    let connections = [1, 2, 3].map(|id| {
        until("a replica to start", || connect(id).is_ok());
        connect(id).unwrap()
    });
    drop(demo);
    for mut connection in connections {
        connection.set_read_timeout(Some(TIMEOUT)).unwrap();
        let ended = connection.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(ended, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{ended:?}");
    }
}
