//! Helpers for running servers as child processes.

#![allow(dead_code)] // not every test binary uses every helper

#[path = "../../../../library/net/tests/authority/mod.rs"]
pub mod authority;
#[path = "../../../../library/wal/tests/skipped/mod.rs"]
pub mod skipped;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use little_raft_api::etcdserverpb::kv_client::KvClient;
use little_raft_cli::demo::client::Client;
use rustix::process::{Pid, Signal, kill_process};
use tonic::transport::Channel;

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Sets a long election timeout, so that a busy host does not cause elections.
pub async fn disable_elections(group: impl IntoIterator<Item = Client>) {
    let (heartbeat, election) = (Duration::from_millis(50), Duration::from_secs(10));
    let begun = Instant::now();
    for client in group {
        // The new timing is in effect on a server once that server has responded. Retry on errors,
        // because the request may be rejected during an election.
        while let Err(status) = client.set_timing(heartbeat, election).await {
            assert!(begun.elapsed() < START_TIMEOUT, "{status}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Sends an HTTP GET request and returns the response, including its headers.
pub fn http(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("server should accept connections");
    stream
        .set_read_timeout(Some(START_TIMEOUT))
        .expect("timeout should be set");
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    )
    .expect("request should be sent");
    let mut answer = String::new();
    stream
        .read_to_string(&mut answer)
        .expect("server should respond");
    answer
}

/// A temporary directory that is deleted on drop.
pub struct TestDir(pub PathBuf);

impl TestDir {
    pub fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("little-raft-server-{}-{count}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&path).expect("path should be writable");
        Self(path)
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

/// Returns a port that is currently free. The port is below the ephemeral range, so that the kernel
/// cannot assign it to an outgoing connection while the server is down. Each process starts
/// searching at a different port.
///
/// To check whether a port is free, this function binds a socket but does not listen on it. If
/// another test spawns a process at the same time, that process briefly inherits the socket. If the
/// socket were listening, it would accept this test's connections and prevent the server from
/// binding to the port.
pub fn free_port() -> u16 {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 10_000;
    static SEARCHES: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(37);
    let mut ports = (0..COUNT).map(|_| {
        let search = SEARCHES.fetch_add(1, Ordering::Relaxed);
        let port = FIRST + begin.wrapping_add(search) % COUNT;
        u16::try_from(port).expect("port should be below 20,000")
    });
    let is_free = |port: &u16| {
        let socket = tokio::net::TcpSocket::new_v4().expect("socket should be created");
        socket
            .set_reuseaddr(true)
            .expect("SO_REUSEADDR should be supported");
        socket.bind(([127, 0, 0, 1], *port).into()).is_ok()
    };
    ports.find(is_free).expect("a loopback port should be free")
}

/// Returns a URL with a free port. The scheme is `https` if `flags` contains one of the flags in
/// `of_tls`.
fn url(flags: &[&str], of_tls: [&str; 2]) -> String {
    let is_tls = flags.iter().any(|flag| of_tls.contains(flag));
    let scheme = if is_tls { "https" } else { "http" };
    format!("{scheme}://127.0.0.1:{}", free_port())
}

/// A server process that is killed on drop.
pub struct Server {
    pub child: Child,
    pub client_url: String,
    pub folder: TestDir,
    program: PathBuf,
    args: Vec<String>,
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        if std::thread::panicking() {
            eprintln!("log of {}:\n{}", self.client_url, self.logged());
        }
    }
}

impl Server {
    pub fn ours() -> Self {
        Self::ours_with(&[])
    }

    /// Starts a server whose request timeout is long enough for expensive requests on a busy host.
    /// The request timeout is derived from the election timeout, which does not delay the election
    /// of a single member.
    pub fn ours_with_long_timeout(flags: &[&str]) -> Self {
        Self::ours_with(&[&["--election-timeout", "20000"], flags].concat())
    }

    pub fn ours_with(flags: &[&str]) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_little-raft"));
        Self::start(program, &[&["serve"], flags].concat())
    }

    /// Starts a Little Raft server with the given environment variables (in the form `NAME=value`)
    /// and flags.
    pub fn ours_in(environment: &[&str], flags: &[&str]) -> Self {
        let program = [env!("CARGO_BIN_EXE_little-raft"), "serve"];
        let first = [environment, &program, flags].concat();
        Self::start(Path::new("/usr/bin/env"), &first)
    }

    /// Starts a Little Raft server with a hard limit of `files` open files and a soft limit of half
    /// that number.
    pub fn ours_with_files(files: usize) -> Self {
        let limited = format!(
            "ulimit -S -n {} && ulimit -H -n {files} && exec \"$0\" \"$@\"",
            files / 2
        );
        let program = env!("CARGO_BIN_EXE_little-raft");
        Self::start(Path::new("/bin/sh"), &["-c", &limited, program, "serve"])
    }

    /// Starts a Little Raft server with only the given arguments.
    pub fn ours_exactly(args: Vec<String>, client_url: String, folder: TestDir) -> Self {
        let program = PathBuf::from(env!("CARGO_BIN_EXE_little-raft"));
        Self {
            child: spawn(&program, &args, &folder),
            client_url,
            folder,
            program,
            args,
        }
    }

    pub fn etcd(program: &Path) -> Self {
        Self::etcd_with(program, &[])
    }

    pub fn etcd_with(program: &Path, flags: &[&str]) -> Self {
        // The tests only check the responses, so disable fsync and use short timeouts for speed.
        let hurried = ["--heartbeat-interval=10", "--election-timeout=100"];
        let first = [&["--log-level=error", "--unsafe-no-fsync"], &hurried[..]];
        Self::start(program, &[&first.concat(), flags].concat())
    }

    fn start(program: &Path, first: &[&str]) -> Self {
        let peer_url = url(first, ["--peer-cert-file", "--peer-auto-tls"]);
        Self::start_member(program, first, &peer_url, &format!("default={peer_url}"))
    }

    fn start_member(program: &Path, first: &[&str], peer_url: &str, cluster: &str) -> Self {
        let folder = TestDir::new();
        let client_url = url(first, ["--cert-file", "--auto-tls"]);
        let data_dir = folder.0.join("data").display().to_string();
        let flags = [
            ["--listen-client-urls", &client_url],
            ["--advertise-client-urls", &client_url],
            ["--listen-peer-urls", peer_url],
            ["--initial-advertise-peer-urls", peer_url],
            ["--initial-cluster", cluster],
            ["--data-dir", &data_dir],
        ];
        let args: Vec<String> = first
            .iter()
            .copied()
            .chain(flags.into_iter().flatten())
            .map(Into::into)
            .collect();
        Self {
            child: spawn(program, &args, &folder),
            client_url,
            folder,
            program: program.into(),
            args,
        }
    }

    /// Starts a cluster of three Little Raft servers.
    pub fn three() -> Vec<Self> {
        Self::three_with(&[])
    }

    /// Starts a cluster of three Little Raft servers with the given flags.
    pub fn three_with(flags: &[&str]) -> Vec<Self> {
        Self::group(&[flags; 3])
    }

    /// Starts two full members, m0 and m1, and a witness, m2.
    pub fn two_and_a_witness() -> Vec<Self> {
        let full = ["--initial-witnesses", "m2"];
        let witness = ["--initial-witnesses", "m2", "--witness"];
        Self::group(&[&full, &full, &witness])
    }

    /// Starts a cluster of Little Raft servers, each with its own flags.
    pub fn group(flags: &[&[&str]]) -> Vec<Self> {
        let peers: Vec<String> = flags
            .iter()
            .map(|flags| url(flags, ["--peer-cert-file", "--peer-auto-tls"]))
            .collect();
        let initial_members: Vec<String> = peers
            .iter()
            .enumerate()
            .map(|(n, url)| format!("m{n}={url}"))
            .collect();
        let cluster = initial_members.join(",");
        let program = Path::new(env!("CARGO_BIN_EXE_little-raft"));
        let one = |(n, peer_url): (usize, &String)| {
            let name = format!("m{n}");
            let first = [&["serve", "--name", &name], flags[n]].concat();
            Self::start_member(program, &first, peer_url, &cluster)
        };
        peers.iter().enumerate().map(one).collect()
    }

    /// Starts a server that joins a cluster. `members` lists the existing members as name=url.
    pub fn joining(name: &str, peer_url: &str, members: &str, flags: &[&str]) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_little-raft"));
        let first = [
            "serve",
            "--name",
            name,
            "--initial-cluster-state",
            "existing",
        ];
        let first = [&first[..], flags].concat();
        let cluster = format!("{members},{name}={peer_url}");
        Self::start_member(program, &first, peer_url, &cluster)
    }

    /// Starts a server that joins the cluster of the member with this peer URL.
    pub fn joining_at(name: &str, peer_url: &str, member: &str) -> Self {
        Self::joining_with(name, peer_url, member, &[])
    }

    /// Like [`joining_at`](Self::joining_at), but with additional flags.
    pub fn joining_with(name: &str, peer_url: &str, member: &str, flags: &[&str]) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_little-raft"));
        let first = [&["serve", "--name", name, "--join", member], flags].concat();
        Self::start_member(program, &first, peer_url, &format!("{name}={peer_url}"))
    }

    /// Returns the value of one of the server's command-line flags.
    pub fn flag(&self, flag: &str) -> String {
        let at = self.args.iter().position(|arg| arg == flag);
        self.args[at.expect("flag should be set") + 1].clone()
    }

    /// Sets a flag for the next start.
    pub fn set_flag(&mut self, flag: &str, value: &str) {
        match self.args.iter().position(|arg| arg == flag) {
            Some(at) => self.args[at + 1] = value.into(),
            None => self.args.extend([flag.to_owned(), value.to_owned()]),
        }
    }

    /// Removes a flag for the next start.
    pub fn drop_flag(&mut self, flag: &str) {
        let at = self.args.iter().position(|arg| arg == flag);
        let at = at.expect("flag should be set");
        self.args.drain(at..at + 2);
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill().expect("process should be running");
        self.child.wait().expect("failed to wait for the process");
    }

    /// Shuts the server down gracefully with SIGTERM.
    pub fn stop(&mut self) -> ExitStatus {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::TERM).expect("process should be running");
        self.child.wait().expect("failed to wait for the process")
    }

    /// Returns the exit status if the server has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child
            .try_wait()
            .expect("failed to wait for the process")
    }

    /// Returns the server's resident memory in bytes.
    #[cfg(target_os = "linux")]
    pub fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.expect("process should be running");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().strip_suffix(" kB"));
        kib.expect("status should contain VmRSS")
            .parse::<u64>()
            .expect("value should be a number")
            << 10
    }

    /// Returns the server's arguments.
    pub fn args(&self) -> Vec<String> {
        self.args.clone()
    }

    /// Restarts the server after it has exited.
    pub fn restart(&mut self) {
        self.child = spawn(&self.program, &self.args, &self.folder);
    }

    /// Returns everything that the server has logged since it was first started.
    pub fn logged(&self) -> String {
        std::fs::read_to_string(log(&self.folder)).unwrap_or_default()
    }

    /// Connects to the server as soon as it accepts connections.
    pub async fn channel(&self) -> Channel {
        let endpoint = Channel::from_shared(self.client_url.clone()).expect("URL should be valid");
        let start = Instant::now();
        loop {
            match endpoint.connect().await {
                Ok(channel) => return channel,
                Err(error) if start.elapsed() > START_TIMEOUT => {
                    panic!("{}: {error}", self.client_url)
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Returns the client address as `host:port`.
    pub fn address(&self) -> &str {
        self.client_url.trim_start_matches("http://")
    }

    pub fn client(&self) -> Client {
        Client::new(self.address())
    }

    pub async fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel().await).max_decoding_message_size(usize::MAX)
    }
}

fn spawn(program: &Path, args: &[String], folder: &TestDir) -> Child {
    let log = std::fs::File::options()
        .create(true)
        .append(true)
        .open(log(folder))
        .expect("file should be created");
    let mut command = Command::new(program);
    command.args(args).stdout(Stdio::null()).stderr(log);
    command.spawn().expect("process should start")
}

fn log(folder: &TestDir) -> PathBuf {
    folder.0.join("log")
}
