//! Helpers for running servers as child processes.

#![allow(dead_code, unused_imports)] // not every test binary uses every helper

#[path = "../../../../library/net/tests/authority/mod.rs"]
pub mod authority;
#[path = "../../../../library/wal/tests/skipped/mod.rs"]
pub mod skipped;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_launcher::client::Client;
use littleraft_launcher::{MemberFlags, Process};
pub use littleraft_launcher::{TestDir, free_port, free_url};
use tonic::transport::Channel;
use tonic::{Code, Status};

const PROGRAM: &str = env!("CARGO_BIN_EXE_little-raft");
/// The timeout for one step of a test. It only detects hangs, so a busy host never reaches it.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Sets a long election timeout, so that a busy host does not cause elections.
pub async fn disable_elections(group: impl IntoIterator<Item = Client>) {
    let (heartbeat, election) = (Duration::from_millis(50), Duration::from_secs(10));
    let started_at = Instant::now();
    for client in group {
        // The new timing is in effect on a server once that server has responded. Retry on errors,
        // because the request may be rejected during an election.
        while let Err(status) = client.set_timing(heartbeat, election).await {
            assert!(started_at.elapsed() < TIMEOUT, "{status}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Repeats an idempotent request while it times out or the server is unavailable, which an election
/// or a lagging member can cause at any time. Returns the first other result.
pub async fn when_available<T, F>(mut request: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    let started_at = Instant::now();
    loop {
        match request().await {
            Err(status) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => {
                assert!(started_at.elapsed() < TIMEOUT, "{status}");
            }
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Sends an HTTP GET request and returns the response, including its headers.
pub fn http(address: &str, path: &str) -> String {
    try_http(address, path).expect("server should respond")
}

fn try_http(address: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    )?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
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
    process: Process,
    pub client_url: String,
    pub folder: TestDir,
}

impl Deref for Server {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

impl Drop for Server {
    fn drop(&mut self) {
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
    /// of a single member. It is about 300 s, because the heaviest tests need 15 s of CPU time and
    /// may get only a twentieth of a core.
    pub fn ours_with_long_timeout(flags: &[&str]) -> Self {
        Self::ours_with(&[&["--election-timeout", "150000"], flags].concat())
    }

    pub fn ours_with(flags: &[&str]) -> Self {
        Self::start(Path::new(PROGRAM), &[&["serve"], flags].concat())
    }

    /// Starts a Little Raft server with the given environment variables (in the form `NAME=value`)
    /// and flags.
    pub fn ours_in(environment: &[&str], flags: &[&str]) -> Self {
        let program = [PROGRAM, "serve"];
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
        Self::start(Path::new("/bin/sh"), &["-c", &limited, PROGRAM, "serve"])
    }

    /// Starts a Little Raft server with only the given arguments.
    pub fn ours_exactly(args: Vec<String>, client_url: String, folder: TestDir) -> Self {
        Self::launch(Path::new(PROGRAM), args, client_url, folder)
    }

    fn launch(program: &Path, args: Vec<String>, client_url: String, folder: TestDir) -> Self {
        let mut process = Process::new(program, args, Some(folder.0.join("log")));
        process.start();
        Self {
            process,
            client_url,
            folder,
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

    /// Runs `program` with the arguments in `first`, followed by the flags of a member.
    pub fn start_member(program: &Path, first: &[&str], peer_url: &str, cluster: &str) -> Self {
        let folder = TestDir::new();
        let client_url = url(first, ["--cert-file", "--auto-tls"]);
        let flags = MemberFlags {
            client_url: &client_url,
            listen_peer_url: peer_url,
            advertise_peer_url: peer_url,
            initial_cluster: cluster,
            data_dir: &folder.0.join("data"),
        };
        Self::launch(program, flags.after(first), client_url, folder)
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
        let one = |(n, peer_url): (usize, &String)| {
            let name = format!("m{n}");
            let mut first = [&["serve", "--name", &name], flags[n]].concat();
            // With the default timeout, a busy host causes elections that tests do not expect.
            if !first
                .iter()
                .any(|flag| flag.starts_with("--election-timeout"))
            {
                first.extend(["--election-timeout", "1000"]);
            }
            Self::start_member(Path::new(PROGRAM), &first, peer_url, &cluster)
        };
        peers.iter().enumerate().map(one).collect()
    }

    /// Starts a server that joins a cluster. `members` lists the existing members as name=url.
    pub fn joining(name: &str, peer_url: &str, members: &str, flags: &[&str]) -> Self {
        let first = [
            "serve",
            "--name",
            name,
            "--initial-cluster-state",
            "existing",
        ];
        let first = [&first[..], flags].concat();
        let cluster = format!("{members},{name}={peer_url}");
        Self::start_member(Path::new(PROGRAM), &first, peer_url, &cluster)
    }

    /// Starts a server that joins the cluster of the member with this peer URL.
    pub fn joining_at(name: &str, peer_url: &str, member: &str) -> Self {
        Self::joining_with(name, peer_url, member, &[])
    }

    /// Like [`joining_at`](Self::joining_at), but with additional flags.
    pub fn joining_with(name: &str, peer_url: &str, member: &str, flags: &[&str]) -> Self {
        let first = [&["serve", "--name", name, "--join", member], flags].concat();
        Self::start_member(
            Path::new(PROGRAM),
            &first,
            peer_url,
            &format!("{name}={peer_url}"),
        )
    }

    pub fn kill(&mut self) {
        self.process.kill();
    }

    pub fn restart(&mut self) {
        self.process.start();
    }

    /// Returns the server's resident memory in bytes.
    #[cfg(target_os = "linux")]
    pub fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()));
        let status = status.expect("process should be running");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().strip_suffix(" kB"));
        kib.expect("status should contain VmRSS")
            .parse::<u64>()
            .expect("value should be a number")
            << 10
    }

    /// Connects to the server as soon as it accepts connections.
    pub async fn channel(&self) -> Channel {
        let endpoint = Channel::from_shared(self.client_url.clone()).expect("URL should be valid");
        let start = Instant::now();
        loop {
            match endpoint.connect().await {
                Ok(channel) => return channel,
                Err(error) if start.elapsed() > TIMEOUT => {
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

    /// Returns whether `/readyz` succeeds, which requires the member to be a voter.
    pub fn is_ready(&self) -> bool {
        try_http(self.address(), "/readyz").is_ok_and(|page| page.starts_with("HTTP/1.1 200"))
    }

    pub fn client(&self) -> Client {
        Client::new(self.address())
    }

    pub async fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel().await).max_decoding_message_size(usize::MAX)
    }
}
