//! A cluster of three child processes, to which learners can be added.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::child::{MemberStatus, SUBCOMMAND, WriteStats};
use crate::flood::Outcomes;
use crate::temp_dir_in;

const REPLICAS: u64 = 3;
/// The timeout for each step, which is generous enough for a busy host.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Three replicas with their own directories, which are deleted when this value is dropped.
pub struct Cluster {
    program: PathBuf,
    members: Vec<Member>,
    addresses: String,
    dir: TempDir,
    has_witness: bool,
    round_trip: Duration,
}

/// The process of one replica.
pub struct Member {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Cluster {
    /// Starts a cluster with its data directories in `dir`.
    pub fn start(dir: &Path) -> Self {
        Self::start_with(dir, false)
    }

    /// Like [`start`](Self::start), but optionally makes the last replica a witness.
    pub fn start_with(dir: &Path, has_witness: bool) -> Self {
        let program = std::env::current_exe().expect("current executable should have a path");
        Self::start_program(program, dir, has_witness)
    }

    /// Like [`start_with`](Self::start_with), but runs the replicas from `program`, which must be
    /// one of these benchmarks.
    pub fn start_program(program: PathBuf, dir: &Path, has_witness: bool) -> Self {
        Self::launch(program, dir, has_witness, Duration::ZERO)
    }

    /// Like [`start_program`](Self::start_program), but adds `round_trip` between the replicas.
    pub fn start_delayed(program: PathBuf, dir: &Path, round_trip: Duration) -> Self {
        Self::launch(program, dir, false, round_trip)
    }

    fn launch(program: PathBuf, dir: &Path, has_witness: bool, round_trip: Duration) -> Self {
        let mut cluster = Self {
            program,
            members: Vec::new(),
            addresses: free_addresses(REPLICAS),
            dir: temp_dir_in(dir),
            has_witness,
            round_trip,
        };
        for id in 1..=REPLICAS {
            let member = cluster.spawn(id, &[]);
            cluster.members.push(member);
        }
        cluster.leader();
        cluster
    }

    /// Adds a learner in a new process, and returns its id.
    pub fn add_learner(&mut self) -> u64 {
        let leader = self.leader();
        let id = self.members.len() as u64 + 1;
        let address = free_addresses(1);
        self.members.push(self.spawn(id, &["--idle", &address]));
        self.member(leader).send_request(&format!("add-learner {id} {address}"));
        self.leader();
        id
    }

    /// Waits until all members follow one leader, and returns its id.
    pub fn leader(&mut self) -> u64 {
        self.wait_for("a common leader", |statuses| {
            let leader = statuses[0].leader;
            let agreed = statuses
                .iter()
                .all(|status| status.leader == leader && status.term == statuses[0].term);
            (leader != 0 && agreed && statuses[leader as usize - 1].is_leader).then_some(leader)
        })
    }

    /// Waits until all members have applied the current committed index.
    pub fn settle(&mut self) {
        let leader = self.leader() as usize - 1;
        let committed = self.members[leader].status().committed;
        let writers = self.writers().count();
        self.wait_for("all members to catch up", |statuses| {
            statuses[..writers].iter().all(|status| status.applied >= committed).then_some(())
        });
    }

    /// Writes once to the idle cluster, and returns the time from the leader's response until all
    /// followers have applied the write.
    pub fn follower_lag(&mut self) -> Duration {
        self.settle();
        let leader = self.leader();
        let index = self.member(leader).status().committed + 1;
        self.member(leader).send_request("write-once");
        let written_at = Instant::now();
        for id in self.writers().filter(|id| *id != leader) {
            while self.member(id).status().applied < index {
                assert!(written_at.elapsed() < TIMEOUT, "replica {id} is lagging");
                thread::sleep(Duration::from_micros(50));
            }
        }
        written_at.elapsed()
    }

    /// Returns the total CPU time of the members that accept writes, including their clients.
    pub fn cpu_time(&mut self) -> Duration {
        let micros = self.writers().map(|id| integer(&self.member(id).send_request("cpu")));
        Duration::from_micros(micros.sum())
    }

    /// Returns the voters' ids.
    pub fn ids(&self) -> impl Iterator<Item = u64> + use<> {
        1..=REPLICAS
    }

    /// Returns the IDs of the members that accept writes.
    pub fn writers(&self) -> impl Iterator<Item = u64> + use<> {
        1..=REPLICAS - u64::from(self.has_witness)
    }

    /// Returns the member with this id.
    pub fn member(&mut self, id: u64) -> &mut Member {
        &mut self.members[id as usize - 1]
    }

    /// Restarts a killed member with its existing data.
    pub fn restart(&mut self, id: u64) {
        *self.member(id) = self.spawn(id, &[]);
    }

    fn spawn(&self, id: u64, options: &[&str]) -> Member {
        let round_trip = ["--round-trip".to_owned(), self.round_trip.as_millis().to_string()];
        let mut process = Command::new(&self.program)
            .args([SUBCOMMAND, &id.to_string(), &self.addresses])
            .arg(self.dir.path().join(id.to_string()))
            .args(self.has_witness.then(|| REPLICAS.to_string()))
            .args(if self.round_trip.is_zero() { &[][..] } else { &round_trip })
            .args(options)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("failed to spawn a replica");
        let input = process.stdin.take().expect("stdio should be piped");
        let output = BufReader::new(process.stdout.take().expect("stdio should be piped"));
        Member { process, input, output }
    }

    fn wait_for<T>(&mut self, what: &str, condition: impl Fn(&[MemberStatus]) -> Option<T>) -> T {
        let started_at = Instant::now();
        loop {
            let statuses: Vec<MemberStatus> = self.members.iter_mut().map(Member::status).collect();
            if let Some(found) = condition(&statuses) {
                return found;
            }
            assert!(started_at.elapsed() < TIMEOUT, "timed out waiting for {what}: {statuses:?}");
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            member.kill();
        }
    }
}

impl Member {
    /// Returns the member's status.
    pub fn status(&mut self) -> MemberStatus {
        serde_json::from_value(self.send_request("status")).expect("status should be valid")
    }

    /// Measures writes through this member for `time`, from `clients` concurrent clients with one
    /// write in flight each.
    pub fn write(&mut self, clients: u64, time: Duration) -> WriteStats {
        self.run("write", clients, time)
    }

    /// Returns how long a snapshot transfer takes between two further replicas in this process.
    pub fn transfer_snapshot(&mut self) -> Duration {
        Duration::from_micros(integer(&self.send_request("snapshot")))
    }

    /// Like [`write`](Self::write), but also for `read`, `read-at-least`, `read-stale`, `query` and
    /// `pipelined-write`, in which one thread acts as all clients.
    pub fn run(&mut self, operation: &str, clients: u64, time: Duration) -> WriteStats {
        let response =
            self.send_request(&format!("run {operation} {clients} {}", time.as_millis()));
        serde_json::from_value(response).expect("statistics should be valid")
    }

    /// Starts a background load of `clients` clients, which runs until
    /// [`stop_load`](Self::stop_load).
    pub fn start_load(&mut self, clients: u64) {
        self.send_request(&format!("start-load {clients}"));
    }

    /// Stops the background load.
    pub fn stop_load(&mut self) {
        self.send_request("stop-load");
    }

    /// Starts a client that floods this member with slow commands for `time`. Its commands have the
    /// default timeout if `timeout` is `None`.
    pub fn start_flood(&mut self, time: Duration, timeout: Option<Duration>) {
        let timeout = timeout.map(|timeout| format!(" {}", timeout.as_millis()));
        self.send(&format!("flood {}{}", time.as_millis(), timeout.unwrap_or_default()));
    }

    /// Starts a client that proposes ten slow commands per second for `time`.
    pub fn start_light_load(&mut self, time: Duration) {
        self.send(&format!("light-load {}", time.as_millis()));
    }

    /// Waits for the client of [`start_flood`](Self::start_flood) or
    /// [`start_light_load`](Self::start_light_load).
    pub fn wait_for_outcomes(&mut self) -> Outcomes {
        serde_json::from_value(self.receive()).expect("outcomes should be valid")
    }

    /// Returns the numbers of threads and of open descriptors, or `None` without Linux's `/proc`.
    pub fn threads_and_descriptors(&self) -> Option<(usize, usize)> {
        let count = |name| fs::read_dir(format!("/proc/{}/{name}", self.process.id())).ok();
        Some((count("task")?.count(), count("fd")?.count()))
    }

    /// Starts proposing writes repeatedly until a write succeeds. Use
    /// [`wait_for_probe`](Self::wait_for_probe) to wait for the result.
    pub fn probe(&mut self) {
        self.send("probe");
    }

    /// Waits until the first write since [`probe`](Self::probe) is acknowledged.
    pub fn wait_for_probe(&mut self) {
        self.receive();
    }

    /// Kills the process, as a crash would.
    pub fn kill(&mut self) {
        self.process.kill().expect("failed to kill the process");
        self.process.wait().expect("failed to wait for the process");
    }

    /// Pauses the process. Its sockets stay open.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.process);
        kill_process(pid, signal).expect("failed to signal the process");
    }

    fn send_request(&mut self, words: &str) -> Value {
        self.send(words);
        self.receive()
    }

    fn send(&mut self, words: &str) {
        let sent = writeln!(self.input, "{words}").and_then(|()| self.input.flush());
        sent.expect("member should be running");
    }

    fn receive(&mut self) -> Value {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("failed to read from the member");
        serde_json::from_str(&line).expect("member should reply with JSON")
    }
}

fn integer(value: &Value) -> u64 {
    value.as_u64().expect("value should be an integer")
}

/// Returns addresses with currently unused ports.
fn free_addresses(count: u64) -> String {
    let sockets: Vec<TcpListener> = (0..count)
        .map(|_| TcpListener::bind("127.0.0.1:0").expect("a port should be free"))
        .collect();
    let addresses = sockets
        .iter()
        .map(|socket| socket.local_addr().expect("socket should be bound").to_string());
    addresses.collect::<Vec<_>>().join(",")
}
