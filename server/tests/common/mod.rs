//! The helpers that the test binaries share. [`Server`] runs a server as a child process.

#![allow(dead_code, unused_imports)] // not every test binary uses every helper

pub mod hostile;
pub mod seeded;
pub mod sorting;
pub mod timeouts;
pub mod tmpfs;
pub mod watches;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::time::Duration;

use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_launcher::client::Client;
use littleraft_launcher::{MemberFlags, Process};
use littleraft_test_support::{eventually_async, free_address};
use tempfile::TempDir;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// The path of the server's binary.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_little-raft");
/// The timeout for one step of a test. It only detects hangs, so a busy host never reaches it.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// An election timeout that a busy host does not reach. It also raises the request timeout to
/// 25 s. The leader is still replaced if it is killed or stopped.
const LONG_ELECTION: [&str; 2] = ["--election-timeout", "10000"];
/// The election timeout for tests that wait for it to expire.
pub const SHORT_ELECTION: [&str; 2] = ["--election-timeout", "1000"];
/// The flags of two full members, m0 and m1, and of a witness, m2.
pub const TWO_AND_A_WITNESS: &[&[&str]] = &[
    &["--initial-witnesses", "m2"],
    &["--initial-witnesses", "m2"],
    &["--initial-witnesses", "m2", "--witness"],
];

/// Creates a temporary directory that is deleted on drop.
pub fn temp_dir() -> TempDir {
    TempDir::new().expect("temp dir should be writable")
}

/// Sets a long election timeout, so that a busy host does not cause elections.
pub async fn disable_elections(clients: impl IntoIterator<Item = Client>) {
    let heartbeat = Duration::from_millis(50);
    let election = Duration::from_secs(10);
    for client in clients {
        // The new timing is in effect on a server once that server has responded. Retry on errors,
        // because the request may be rejected during an election.
        eventually_async(async || client.set_timing(heartbeat, election).await).await;
    }
}

/// Repeats an idempotent request while it times out or the server is unavailable, which an election
/// or a lagging member can cause at any time. Returns the first other result.
pub async fn when_available<T, F>(mut request: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    eventually_async(async || match request().await {
        Err(status) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => {
            Err(status)
        }
        result => Ok(result),
    })
    .await
}

/// Sends an HTTP GET request and returns the response, including its headers.
pub fn http(address: &str, path: &str) -> String {
    try_http(address, path).expect("server should respond")
}

/// Like [`http`], but returns an error if the server does not respond.
pub fn try_http(address: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Returns an HTTP URL with a free port.
pub fn free_url() -> String {
    format!("http://{}", free_address())
}

/// Returns a URL with a free port. The scheme is `https` if `flags` contains one of the flags in
/// `tls_flags`.
fn url(flags: &[&str], tls_flags: [&str; 2]) -> String {
    let is_tls = flags.iter().any(|flag| tls_flags.contains(flag));
    let scheme = if is_tls { "https" } else { "http" };
    format!("{scheme}://{}", free_address())
}

/// Adds a flag and its value to `flags`, unless they already set it.
fn with_default<'a>(flags: &[&'a str], [name, value]: [&'a str; 2]) -> Vec<&'a str> {
    let mut flags = flags.to_vec();
    if !flags.iter().any(|flag| flag.starts_with(name)) {
        flags.extend([name, value]);
    }
    flags
}

/// A server process that is killed on drop.
pub struct Server {
    process: Process,
    pub client_url: String,
    pub dir: TempDir,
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
    pub fn single() -> Self {
        Self::single_with(&[])
    }

    /// Starts a server whose request timeout is long enough for expensive requests on a busy host.
    /// The request timeout is derived from the election timeout, which does not delay the election
    /// of a single member. It is about 300 s, because the heaviest tests need 15 s of CPU time and
    /// may get only a twentieth of a core.
    pub fn single_with_long_timeout(flags: &[&str]) -> Self {
        Self::single_with(&[&["--election-timeout", "150000"], flags].concat())
    }

    pub fn single_with(flags: &[&str]) -> Self {
        let flags = &with_default(flags, LONG_ELECTION)[..];
        Self::start(Path::new(PROGRAM), &[&["serve"], flags].concat())
    }

    /// Starts a Little Raft server with the given environment variables (in the form `NAME=value`)
    /// and flags.
    pub fn single_with_env(environment: &[&str], flags: &[&str]) -> Self {
        let flags = &with_default(flags, LONG_ELECTION)[..];
        let program = [PROGRAM, "serve"];
        let first = [environment, &program, flags].concat();
        Self::start(Path::new("/usr/bin/env"), &first)
    }

    /// Starts a Little Raft server with a hard limit of `files` open files and a soft limit of half
    /// that number.
    pub fn single_with_file_limit(files: usize) -> Self {
        let limited =
            format!("ulimit -S -n {} && ulimit -H -n {files} && exec \"$0\" \"$@\"", files / 2);
        Self::start(Path::new("/bin/sh"), &["-c", &limited, PROGRAM, "serve"])
    }

    /// Starts a Little Raft server with only the given arguments.
    pub fn with_args(args: Vec<String>, client_url: String, dir: TempDir) -> Self {
        Self::launch(Path::new(PROGRAM), args, client_url, dir)
    }

    fn launch(program: &Path, args: Vec<String>, client_url: String, dir: TempDir) -> Self {
        let mut process = Process::new(program, args, Some(dir.path().join("log")));
        process.start();
        Self { process, client_url, dir }
    }

    pub fn etcd(program: &Path) -> Self {
        Self::etcd_with(program, &[])
    }

    pub fn etcd_with(program: &Path, flags: &[&str]) -> Self {
        // The tests only check the responses, so disable fsync and use short timeouts for speed.
        let short_timeouts = ["--heartbeat-interval=10", "--election-timeout=100"];
        let first = [&["--log-level=error", "--unsafe-no-fsync"], &short_timeouts[..]];
        Self::start(program, &[&first.concat(), flags].concat())
    }

    fn start(program: &Path, first: &[&str]) -> Self {
        let peer_url = url(first, ["--peer-cert-file", "--peer-auto-tls"]);
        Self::start_member(program, first, &peer_url, &format!("default={peer_url}"))
    }

    /// Runs `program` with the arguments in `first`, followed by the flags of a member.
    pub fn start_member(program: &Path, first: &[&str], peer_url: &str, cluster: &str) -> Self {
        let dir = temp_dir();
        let client_url = url(first, ["--cert-file", "--auto-tls"]);
        let flags = MemberFlags {
            client_url: &client_url,
            listen_peer_url: peer_url,
            advertise_peer_url: peer_url,
            initial_cluster: cluster,
            data_dir: &dir.path().join("data"),
        };
        Self::launch(program, flags.after(first), client_url, dir)
    }

    /// Starts a [cluster without elections](Self::cluster) of three servers.
    pub fn three() -> Vec<Self> {
        Self::three_with(&[])
    }

    /// Like [`three`](Self::three), with the given flags.
    pub fn three_with(flags: &[&str]) -> Vec<Self> {
        Self::cluster(&[flags; 3])
    }

    /// Starts a [cluster with elections](Self::cluster_with_elections) of three servers.
    pub fn three_with_elections(flags: &[&str]) -> Vec<Self> {
        Self::cluster_with_elections(&[flags; 3])
    }

    /// Starts a cluster in which each server has its own flags, waits for a leader, and disables
    /// further elections. Witnesses must be listed last.
    pub fn cluster(flags: &[&[&str]]) -> Vec<Self> {
        let first_witness = flags.iter().position(|flags| flags.contains(&"--witness"));
        let full_count = first_witness.unwrap_or(flags.len());
        let mut member_flags: Vec<Vec<&str>> =
            flags.iter().map(|flags| with_default(flags, LONG_ELECTION)).collect();
        // One member needs a short timeout to start the first election. Its request timeout
        // therefore stays at 7 s.
        member_flags[full_count - 1] = flags[full_count - 1].to_vec();
        let member_flags: Vec<&[&str]> = member_flags.iter().map(Vec::as_slice).collect();
        let servers = Self::cluster_with_elections(&member_flags);
        let clients = servers[..full_count].iter().map(Self::client);
        // The caller may be inside another runtime.
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let runtime = tokio::runtime::Runtime::new().expect("runtime should start");
                runtime.block_on(disable_elections(clients));
            });
        });
        servers
    }

    /// Starts a cluster without waiting for it, for a test that needs an election timeout to
    /// expire, for example after a restart. On a busy host, its leader can change at any time.
    pub fn cluster_with_elections(flags: &[&[&str]]) -> Vec<Self> {
        let peers: Vec<String> =
            flags.iter().map(|flags| url(flags, ["--peer-cert-file", "--peer-auto-tls"])).collect();
        let initial_members: Vec<String> =
            peers.iter().enumerate().map(|(n, url)| format!("m{n}={url}")).collect();
        let cluster = initial_members.join(",");
        let one = |(n, peer_url): (usize, &String)| {
            let name = format!("m{n}");
            let flags = &with_default(flags[n], SHORT_ELECTION)[..];
            let first = [&["serve", "--name", &name], flags].concat();
            Self::start_member(Path::new(PROGRAM), &first, peer_url, &cluster)
        };
        peers.iter().enumerate().map(one).collect()
    }

    /// Starts a server that joins a cluster. `members` lists the existing members as name=url.
    pub fn joining(name: &str, peer_url: &str, members: &str, flags: &[&str]) -> Self {
        let flags = &with_default(flags, LONG_ELECTION)[..];
        let first = ["serve", "--name", name, "--initial-cluster-state", "existing"];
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
        let flags = &with_default(flags, LONG_ELECTION)[..];
        let first = [&["serve", "--name", name, "--join", member], flags].concat();
        Self::start_member(Path::new(PROGRAM), &first, peer_url, &format!("{name}={peer_url}"))
    }

    pub fn kill(&mut self) {
        self.process.kill();
    }

    pub fn restart(&mut self) {
        self.process.start();
    }

    /// Connects to the server as soon as it accepts connections.
    pub async fn channel(&self) -> Channel {
        let endpoint = Channel::from_shared(self.client_url.clone()).expect("URL should be valid");
        eventually_async(async || {
            let channel = endpoint.connect().await;
            channel.map_err(|error| format!("{}: {error}", self.client_url))
        })
        .await
    }

    /// Returns the client address as `host:port`.
    pub fn address(&self) -> &str {
        self.client_url.trim_start_matches("http://")
    }

    /// Returns whether `/readyz` succeeds, which requires the member to be a voter.
    pub fn is_ready(&self) -> bool {
        try_http(self.address(), "/readyz")
            .is_ok_and(|response| response.starts_with("HTTP/1.1 200"))
    }

    pub fn client(&self) -> Client {
        Client::new(self.address())
    }

    pub async fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel().await).max_decoding_message_size(usize::MAX)
    }
}
