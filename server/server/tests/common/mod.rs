//! Servers as real processes, shared by the tests in this folder.

#![allow(dead_code)] // each test uses its part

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

/// Sets long election timeouts, so that a busy machine causes no election.
pub async fn calm(group: impl IntoIterator<Item = Client>) {
    let (heartbeat, election) = (Duration::from_millis(50), Duration::from_secs(10));
    let begun = Instant::now();
    for client in group {
        // A server uses the new timing once it has answered. During an election it refuses, and is asked again.
        while let Err(status) = client.set_timing(heartbeat, election).await {
            assert!(begun.elapsed() < START_TIMEOUT, "{status}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Returns a page with its headers.
pub fn http(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the server listens");
    stream
        .set_read_timeout(Some(START_TIMEOUT))
        .expect("a timeout can be set");
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    )
    .expect("it is sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    answer
}

/// A folder that is deleted when this value is dropped.
pub struct Folder(pub PathBuf);

impl Folder {
    pub fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("little-raft-server-{}-{count}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&path).expect("it is writable");
        Self(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

/// Returns a port that was free just now. It is below the range for outgoing connections, since one of these could take
/// the port while its server is down. Each process starts its search at another port.
///
/// The search only binds, and doesn't listen. A process that another test starts meanwhile has a copy of each socket for a moment.
/// A copy that listens would accept the test's connections, and keep the port from the server.
pub fn free_port() -> u16 {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 10_000;
    static SEARCHES: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(37);
    let mut ports = (0..COUNT).map(|_| {
        let search = SEARCHES.fetch_add(1, Ordering::Relaxed);
        let port = FIRST + begin.wrapping_add(search) % COUNT;
        u16::try_from(port).expect("it is below 20,000")
    });
    let is_free = |port: &u16| {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).expect("it has this option");
        socket.bind(([127, 0, 0, 1], *port).into()).is_ok()
    };
    ports.find(is_free).expect("loopback has free ports")
}

/// Returns a URL for a port. It has TLS if one of these flags is given.
fn url(flags: &[&str], of_tls: [&str; 2]) -> String {
    let is_tls = flags.iter().any(|flag| of_tls.contains(flag));
    let scheme = if is_tls { "https" } else { "http" };
    format!("{scheme}://127.0.0.1:{}", free_port())
}

/// A server that is killed when this value is dropped.
pub struct Server {
    pub child: Child,
    pub client_url: String,
    pub folder: Folder,
    program: PathBuf,
    args: Vec<String>,
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        if std::thread::panicking() {
            eprintln!("{} said:\n{}", self.client_url, self.said());
        }
    }
}

impl Server {
    pub fn ours() -> Self {
        Self::ours_with(&[])
    }

    pub fn ours_with(flags: &[&str]) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_little-raft"));
        Self::start(program, &[&["serve"], flags].concat())
    }

    /// Starts our server with these environment variables, as NAME=value, and these flags.
    pub fn ours_in(environment: &[&str], flags: &[&str]) -> Self {
        let program = [env!("CARGO_BIN_EXE_little-raft"), "serve"];
        let first = [environment, &program, flags].concat();
        Self::start(Path::new("/usr/bin/env"), &first)
    }

    /// Starts our server with a hard limit of `files` open files and a soft limit of half as many.
    pub fn ours_with_files(files: usize) -> Self {
        let limited = format!(
            "ulimit -S -n {} && ulimit -H -n {files} && exec \"$0\" \"$@\"",
            files / 2
        );
        let program = env!("CARGO_BIN_EXE_little-raft");
        Self::start(Path::new("/bin/sh"), &["-c", &limited, program, "serve"])
    }

    pub fn etcd(program: &Path) -> Self {
        Self::etcd_with(program, &[])
    }

    pub fn etcd_with(program: &Path, flags: &[&str]) -> Self {
        // Only the answers matter here, so the server skips flushes and has short timeouts.
        let hurried = ["--heartbeat-interval=10", "--election-timeout=100"];
        let first = [&["--log-level=error", "--unsafe-no-fsync"], &hurried[..]];
        Self::start(program, &[&first.concat(), flags].concat())
    }

    fn start(program: &Path, first: &[&str]) -> Self {
        let peer_url = url(first, ["--peer-cert-file", "--peer-auto-tls"]);
        Self::start_member(program, first, &peer_url, &format!("default={peer_url}"))
    }

    fn start_member(program: &Path, first: &[&str], peer_url: &str, cluster: &str) -> Self {
        let folder = Folder::new();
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

    /// Starts a cluster of three of our servers.
    pub fn three() -> Vec<Self> {
        Self::three_with(&[])
    }

    /// Starts a cluster of three of our servers with these flags.
    pub fn three_with(flags: &[&str]) -> Vec<Self> {
        Self::group(&[flags; 3])
    }

    /// Starts two full replicas, m0 and m1, and a witness, m2.
    pub fn two_and_a_witness() -> Vec<Self> {
        let full = ["--initial-witnesses", "m2"];
        let witness = ["--initial-witnesses", "m2", "--witness"];
        Self::group(&[&full, &full, &witness])
    }

    /// Starts a cluster of our servers, each with its own flags.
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
        let program = Path::new(env!("CARGO_BIN_EXE_little-raft"));
        let first = ["serve", "--name", name, "--join", member];
        Self::start_member(program, &first, peer_url, &format!("{name}={peer_url}"))
    }

    /// Returns the value of one of its flags.
    pub fn flag(&self, flag: &str) -> String {
        let at = self.args.iter().position(|arg| arg == flag);
        self.args[at.expect("it is given") + 1].clone()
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
        let at = at.expect("it is given");
        self.args.drain(at..at + 2);
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill().expect("it runs");
        self.child.wait().expect("it can be waited for");
    }

    /// SIGTERM. It stops in order.
    pub fn stop(&mut self) -> ExitStatus {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::TERM).expect("it runs");
        self.child.wait().expect("it can be waited for")
    }

    /// Returns the exit status, if the server has ended.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("it can be waited for")
    }

    /// Returns the bytes of memory that it takes.
    #[cfg(target_os = "linux")]
    pub fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().strip_suffix(" kB"));
        kib.expect("it is listed").parse::<u64>().expect("a number") << 10
    }

    /// Returns all arguments of the program.
    pub fn args(&self) -> Vec<String> {
        self.args.clone()
    }

    /// Restarts the server after it ended.
    pub fn restart(&mut self) {
        self.child = spawn(&self.program, &self.args, &self.folder);
    }

    /// Returns the log output since its first start.
    pub fn said(&self) -> String {
        std::fs::read_to_string(log(&self.folder)).unwrap_or_default()
    }

    /// Connects to the server as soon as it accepts connections.
    pub async fn channel(&self) -> Channel {
        let endpoint = Channel::from_shared(self.client_url.clone()).expect("it is a URL");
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

    /// Where its clients reach it: a host and a port.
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

fn spawn(program: &Path, args: &[String], folder: &Folder) -> Child {
    let log = std::fs::File::options()
        .create(true)
        .append(true)
        .open(log(folder))
        .expect("it can be made");
    let mut command = Command::new(program);
    command.args(args).stdout(Stdio::null()).stderr(log);
    command.spawn().expect("the program starts")
}

fn log(folder: &Folder) -> PathBuf {
    folder.0.join("log")
}
