//! A server process, either ours or etcd. Both accept etcd's flags.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use littleraft_test_support::free_address;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::Process;

/// The flags that every member needs.
#[allow(missing_docs, reason = "the fields are named after etcd's flags")]
pub struct MemberFlags<'a> {
    pub client_url: &'a str,
    pub listen_peer_url: &'a str,
    pub advertise_peer_url: &'a str,
    pub initial_cluster: &'a str,
    pub data_dir: &'a Path,
}

impl MemberFlags<'_> {
    /// Returns the arguments in `first`, followed by these flags.
    pub fn after(&self, first: &[&str]) -> Vec<String> {
        let flags = [
            ["--listen-client-urls", self.client_url],
            ["--advertise-client-urls", self.client_url],
            ["--listen-peer-urls", self.listen_peer_url],
            ["--initial-advertise-peer-urls", self.advertise_peer_url],
            ["--initial-cluster", self.initial_cluster],
            ["--data-dir", &self.data_dir.to_string_lossy()],
        ];
        let args = first.iter().chain(flags.as_flattened());
        args.map(ToString::to_string).collect()
    }
}

/// A binary that serves the etcd API.
#[derive(Clone, Debug)]
pub struct Product {
    /// The name in reports.
    pub name: &'static str,
    program: PathBuf,
    subcommand: Option<&'static str>,
}

impl Product {
    /// Describes our server.
    pub fn little_raft(program: PathBuf) -> Self {
        Self { name: "little-raft", program, subcommand: Some("serve") }
    }

    /// Describes etcd.
    pub fn etcd(program: PathBuf) -> Self {
        Self { name: "etcd", program, subcommand: None }
    }
}

/// The addresses of one member.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// The listen address for clients.
    pub client: SocketAddr,
    /// The listen address for peers.
    pub peer: SocketAddr,
    /// The address that peers connect to. It differs from `peer` if there is a relay.
    pub advertised: SocketAddr,
}

impl Addresses {
    /// Returns currently unused addresses.
    pub fn free() -> Self {
        let peer = free_address();
        Self { client: free_address(), peer, advertised: peer }
    }

    /// Returns unused addresses, including a separate one for a relay in front of the peer port.
    pub fn behind_relay() -> Self {
        Self { advertised: free_address(), ..Self::free() }
    }

    /// Returns the name of the member.
    pub fn name(&self) -> String {
        format!("member-{}", self.client.port())
    }
}

/// A running server. Dropping it kills the process and deletes its data directory.
pub struct Server {
    process: Process,
    dir: TempDir,
}

impl Server {
    /// Starts the member `own` of `cluster`, with a new directory in `parent`.
    pub fn start(product: &Product, own: Addresses, cluster: &[Addresses], parent: &Path) -> Self {
        Self::start_with(product, own, cluster, parent, &[])
    }

    /// Like [`start`](Self::start), but with additional flags. To join a running cluster, pass
    /// `--initial-cluster-state=existing`.
    pub fn start_with(
        product: &Product,
        own: Addresses,
        cluster: &[Addresses],
        parent: &Path,
        flags: &[&str],
    ) -> Self {
        std::fs::create_dir_all(parent).expect("directory should be writable");
        let dir = TempDir::new_in(parent).expect("directory should be writable");
        let entry = |member: &Addresses| format!("{}=http://{}", member.name(), member.advertised);
        let member = MemberFlags {
            client_url: &format!("http://{}", own.client),
            listen_peer_url: &format!("http://{}", own.peer),
            advertise_peer_url: &format!("http://{}", own.advertised),
            initial_cluster: &cluster.iter().map(entry).collect::<Vec<_>>().join(","),
            data_dir: &dir.path().join("data"),
        };
        let common = ["--name", &own.name(), "--log-level", "error"];
        let args = member.after(&[product.subcommand.as_slice(), &common, flags].concat());
        let mut process = Process::new(&product.program, args, None);
        process.start();
        Self { process, dir }
    }

    /// Returns the path of the data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Returns the process.
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// Returns the ID of the process.
    pub fn pid(&self) -> u32 {
        self.process.pid().as_raw_pid().unsigned_abs()
    }

    /// Sends SIGKILL without waiting for the process to exit.
    pub fn kill(&self) {
        self.process.signal(Signal::KILL);
    }

    /// Starts a killed server again, with its data.
    pub fn restart(&mut self) {
        self.process.start();
    }

    /// Pauses the process. Its sockets stay open.
    pub fn pause(&self) {
        self.process.pause();
    }

    /// Resumes the process.
    pub fn resume(&self) {
        self.process.resume();
    }
}
