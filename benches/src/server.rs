//! A server process, either ours or etcd. Both accept etcd's flags.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use rustix::process::{Pid, Signal, kill_process};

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
        Self {
            name: "little-raft",
            program,
            subcommand: Some("serve"),
        }
    }

    /// Describes etcd.
    pub fn etcd(program: PathBuf) -> Self {
        Self {
            name: "etcd",
            program,
            subcommand: None,
        }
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
        Self {
            client: free_address(),
            peer,
            advertised: peer,
        }
    }

    /// Returns unused addresses, including a separate one for a relay in front of the peer port.
    pub fn behind_relay() -> Self {
        Self {
            advertised: free_address(),
            ..Self::free()
        }
    }

    fn name(&self) -> String {
        format!("member-{}", self.client.port())
    }
}

/// A running server with its default timeouts. Dropping it kills the process and deletes its data
/// directory.
pub struct Server {
    command: Command,
    process: Child,
    dir: PathBuf,
}

impl Server {
    /// Starts the member `own` of `group`, with a new directory in `parent`.
    ///
    /// # Panics
    /// Panics if the program doesn't start.
    pub fn start(product: &Product, own: Addresses, group: &[Addresses], parent: &Path) -> Self {
        let name = own.name();
        let dir = parent.join(format!("{}-{}-{name}", product.name, std::process::id()));
        let member =
            |addresses: &Addresses| format!("{}=http://{}", addresses.name(), addresses.advertised);
        let members: Vec<String> = group.iter().map(member).collect();
        let mut command = Command::new(&product.program);
        command
            .args(product.subcommand)
            .args(["--name", &name, "--log-level", "error", "--data-dir"])
            .arg(&dir)
            .arg(format!("--listen-client-urls=http://{}", own.client))
            .arg(format!("--advertise-client-urls=http://{}", own.client))
            .arg(format!("--listen-peer-urls=http://{}", own.peer))
            .arg("--initial-advertise-peer-urls")
            .arg(format!("http://{}", own.advertised))
            .args(["--initial-cluster", &members.join(",")])
            .stdout(Stdio::null());
        Self {
            process: spawn(&mut command),
            command,
            dir,
        }
    }

    /// Returns the id of the process.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&self) {
        self.signal(Signal::KILL);
    }

    /// Starts a killed server again, with its data.
    ///
    /// # Panics
    /// Panics if the program doesn't start.
    pub fn restart(&mut self) {
        self.process.wait().expect("failed to wait for the process");
        self.process = spawn(&mut self.command);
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
        kill_process(Pid::from_child(&self.process), signal).expect("failed to signal the process");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn spawn(command: &mut Command) -> Child {
    let process = command.spawn();
    process.unwrap_or_else(|error| panic!("failed to start {:?}: {error}", command.get_program()))
}

/// Returns an unused address. The port is below the ephemeral range, because an outgoing connection
/// could otherwise take the port while its server is down. Each process starts searching at a
/// different port.
fn free_address() -> SocketAddr {
    const FIRST: u32 = 30_000;
    const COUNT: u32 = 2_700;
    static SEARCHES: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(97);
    let mut addresses = (0..COUNT).map(|_| {
        let port = FIRST + begin.wrapping_add(SEARCHES.fetch_add(1, Relaxed)) % COUNT;
        SocketAddr::from(([127, 0, 0, 1], port as u16))
    });
    let free = addresses.find(|address| TcpListener::bind(address).is_ok());
    free.expect("a loopback port should be free")
}
