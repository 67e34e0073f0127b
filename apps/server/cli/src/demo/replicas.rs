//! Runs replicas as child processes that can be started, paused and killed.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::{Pid, Signal, kill_process};

/// The number of initial members. This is the smallest cluster that tolerates one failure.
pub const COUNT: usize = 3;
/// The maximum number of replicas, including those that join later.
pub const SLOTS: usize = 10;

/// A set of replicas, each running as a child process with its own data directory. The processes
/// are killed when this value is dropped.
///
/// Each child's standard input is a pipe from this process, and the child exits when the pipe is
/// closed. This ensures that no child outlives this process, even if this process is killed with
/// SIGKILL.
#[derive(Debug)]
pub struct Replicas {
    program: PathBuf,
    dir: PathBuf,
    flags: Vec<String>,
    ports: [Ports; SLOTS],
    children: [Slot; SLOTS],
    /// Whether each replica is expected to exit because it is being removed.
    leaving: [bool; SLOTS],
    /// Whether each replica is partitioned from the others.
    cut_off: [bool; SLOTS],
}

/// The state of a replica's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The process is running.
    Running,
    /// The process was paused with SIGSTOP.
    Paused,
    /// The process was killed or has not been started yet.
    Down,
    /// The process exited unexpectedly.
    Ended(ExitStatus),
}

#[derive(Clone, Copy, Debug)]
struct Ports {
    client: u16,
    peer: u16,
}

#[derive(Debug)]
enum Slot {
    Down,
    Running(Child),
    Paused(Child),
    Ended(ExitStatus),
}

impl Replicas {
    /// Creates `dir` and configures replicas that run `program` and store their data in `dir`. The
    /// replicas are not started.
    ///
    /// If `dir` was used before, the same ports are used again, because replicas are identified by
    /// their addresses.
    ///
    /// # Errors
    /// Returns an error if `dir` cannot be used or no ports are free.
    pub fn new(program: &Path, dir: &Path, flags: &[&str]) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        Ok(Self {
            program: program.into(),
            dir: dir.into(),
            flags: flags.iter().map(|&flag| flag.to_owned()).collect(),
            ports: remembered_ports(&dir.join("ports"))?,
            children: std::array::from_fn(|_| Slot::Down),
            leaving: [false; SLOTS],
            cut_off: [false; SLOTS],
        })
    }

    /// Starts a replica that is not running.
    ///
    /// # Errors
    /// Returns an error if the process cannot be spawned.
    pub fn start(&mut self, which: usize) -> io::Result<()> {
        assert!(
            self.pid(which).is_none(),
            "replica {which} is already running"
        );
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log(which))?;
        let mut command = Command::new(&self.program);
        command
            .arg("serve")
            .args(self.serve_flags(which))
            .args(&self.flags)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            // Use a separate process group, so that Ctrl-C reaches only the demo process. A
            // separate group also lets a paused replica exit when the demo exits, because the
            // kernel resumes a stopped process group once that group is orphaned.
            .process_group(0);
        self.children[which] = Slot::Running(command.spawn()?);
        self.cut_off[which] = false;
        Ok(())
    }

    /// Kills a replica with SIGKILL.
    pub fn kill(&mut self, which: usize) {
        self.kill_each(&[which]);
    }

    /// Kills all replicas at once.
    pub fn kill_all(&mut self) {
        self.kill_each(&std::array::from_fn::<_, SLOTS, _>(|which| which));
    }

    fn kill_each(&mut self, which: &[usize]) {
        for &which in which {
            self.signal(which, Signal::KILL);
        }
        for &which in which {
            let slot = std::mem::replace(&mut self.children[which], Slot::Down);
            if let Slot::Running(mut child) | Slot::Paused(mut child) = slot {
                // This fails only if the child has already been reaped.
                drop(child.wait());
            }
        }
    }

    /// Pauses a replica with SIGSTOP. Its connections stay open, but it does not respond.
    pub fn pause(&mut self, which: usize) {
        self.signal(which, Signal::STOP);
        let slot = std::mem::replace(&mut self.children[which], Slot::Down);
        self.children[which] = match slot {
            Slot::Running(child) => Slot::Paused(child),
            other => other,
        };
    }

    /// Resumes a paused replica.
    pub fn resume(&mut self, which: usize) {
        self.signal(which, Signal::CONT);
        let slot = std::mem::replace(&mut self.children[which], Slot::Down);
        self.children[which] = match slot {
            Slot::Paused(child) => Slot::Running(child),
            other => other,
        };
    }

    /// Starts or stops dropping all messages between a running replica and its peers. Returns
    /// `true` if the command was sent to the replica.
    pub fn set_partitioned(&mut self, which: usize, is_cut_off: bool) -> bool {
        let Slot::Running(child) = &mut self.children[which] else {
            return false;
        };
        let line = if is_cut_off { "cut off\n" } else { "mend\n" };
        let pipe = child.stdin.as_mut();
        let is_told = pipe.is_some_and(|pipe| pipe.write_all(line.as_bytes()).is_ok());
        if is_told {
            self.cut_off[which] = is_cut_off;
        }
        is_told
    }

    /// Returns `true` if a replica is partitioned from the others.
    pub fn is_cut_off(&self, which: usize) -> bool {
        self.cut_off[which]
    }

    fn signal(&self, which: usize, signal: Signal) {
        // An exited child keeps its process ID until it is reaped, so the signal cannot reach an
        // unrelated process.
        if let Some(pid) = self.pid(which) {
            let _ = kill_process(pid, signal);
        }
    }

    /// Returns the state of a replica.
    pub fn state(&mut self, which: usize) -> State {
        let slot = &mut self.children[which];
        if let Slot::Running(child) | Slot::Paused(child) = slot
            && let Ok(Some(status)) = child.try_wait()
        {
            *slot = Slot::Ended(status);
        }
        match slot {
            Slot::Down => State::Down,
            Slot::Running(_) => State::Running,
            Slot::Paused(_) => State::Paused,
            Slot::Ended(status) if self.leaving[which] && status.success() => State::Down,
            Slot::Ended(status) => State::Ended(*status),
        }
    }

    /// Marks a replica as expected to exit because it is being removed from the cluster.
    pub fn expect_removal(&mut self, which: usize) {
        self.leaving[which] = true;
    }

    /// Returns the process ID of a running or paused replica.
    pub fn pid(&self, which: usize) -> Option<Pid> {
        match &self.children[which] {
            Slot::Running(child) | Slot::Paused(child) => Some(Pid::from_child(child)),
            Slot::Down | Slot::Ended(_) => None,
        }
    }

    /// Returns the client address of a replica, as `host:port`.
    pub fn client_address(&self, which: usize) -> String {
        address(self.ports[which].client)
    }

    /// Returns the peer address of a replica, as `host:port`.
    pub fn peer_address(&self, which: usize) -> String {
        address(self.ports[which].peer)
    }

    /// Returns the directory that contains all data directories and logs.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the data directory of a replica.
    pub fn data_dir(&self, which: usize) -> PathBuf {
        self.dir.join(name(which))
    }

    /// Returns the log file of a replica.
    pub fn log(&self, which: usize) -> PathBuf {
        self.dir.join(format!("{}.log", name(which)))
    }

    /// Clears a replica's data and configures the replica to join the cluster on its next start by
    /// contacting the running replica `member`. The join flags are stored in the data directory.
    ///
    /// # Errors
    /// Returns an error if the old data cannot be removed.
    pub fn prepare_join(&mut self, which: usize, member: usize) -> io::Result<()> {
        let url = format!("http://{}", self.peer_address(member));
        self.reset_with_flags(which, &format!("--join={url}"))
    }

    /// Clears a replica's data and configures the replica so that, on its next start, it joins the
    /// cluster formed by `members`. The caller must add the replica to the cluster's membership.
    ///
    /// # Errors
    /// Returns an error if the old data cannot be removed.
    pub fn prepare_join_after_add(&mut self, which: usize, members: &[usize]) -> io::Result<()> {
        let cluster = self.cluster(&[members, &[which]].concat());
        let flags = format!("--initial-cluster-state=existing\n--initial-cluster={cluster}");
        self.reset_with_flags(which, &flags)
    }

    fn reset_with_flags(&mut self, which: usize, flags: &str) -> io::Result<()> {
        self.forget(which)?;
        self.leaving[which] = false;
        fs::create_dir_all(self.data_dir(which))?;
        fs::write(self.joined(which), flags)
    }

    /// Deletes the data of a replica that is not running.
    ///
    /// # Errors
    /// Returns an error if the data cannot be removed.
    pub fn forget(&mut self, which: usize) -> io::Result<()> {
        assert!(
            self.pid(which).is_none(),
            "replica {which} is still running"
        );
        match fs::remove_dir_all(self.data_dir(which)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the path of the file that stores a replica's join flags, one per line.
    fn joined(&self, which: usize) -> PathBuf {
        self.data_dir(which).join("joined")
    }

    fn cluster(&self, members: &[usize]) -> String {
        let named = members
            .iter()
            .map(|&which| format!("{}=http://{}", name(which), self.peer_address(which)));
        named.collect::<Vec<_>>().join(",")
    }

    /// Returns the `serve` flags for a replica.
    pub fn serve_flags(&self, which: usize) -> Vec<String> {
        let client = format!("http://{}", self.client_address(which));
        let peer = format!("http://{}", self.peer_address(which));
        let joined = fs::read_to_string(self.joined(which));
        let cluster =
            joined.unwrap_or_else(|_| format!("--initial-cluster={}", self.cluster(&[0, 1, 2])));
        let mut flags: Vec<String> = cluster.lines().map(Into::into).collect();
        flags.extend([
            format!("--name={}", name(which)),
            format!("--data-dir={}", self.data_dir(which).display()),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            "--initial-cluster-token=demo".into(),
            "--exit-with-stdin".into(),
        ]);
        flags
    }
}

impl Drop for Replicas {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// Returns the name of a replica, which is its index plus one.
pub fn name(which: usize) -> String {
    (which + 1).to_string()
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn remembered_ports(path: &Path) -> io::Result<[Ports; SLOTS]> {
    match fs::read_to_string(path) {
        Ok(text) => parse_ports(&text).ok_or_else(|| {
            let text = format!("{} is not a valid ports file", path.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let ports = free_ports()?;
            let lines: Vec<String> = ports
                .iter()
                .map(|ports| format!("{} {}\n", ports.client, ports.peer))
                .collect();
            fs::write(path, lines.concat())?;
            Ok(ports)
        }
        Err(error) => Err(error),
    }
}

fn parse_ports(text: &str) -> Option<[Ports; SLOTS]> {
    let line = |line: &str| {
        let (client, peer) = line.split_once(' ')?;
        Some(Ports {
            client: client.parse().ok()?,
            peer: peer.parse().ok()?,
        })
    };
    let ports: Option<Vec<Ports>> = text.lines().map(line).collect();
    ports?.try_into().ok()
}

/// Returns free ports below the ephemeral port range.
///
/// If a replica listened on an ephemeral port, the kernel could assign that port to an outgoing
/// connection while the replica is stopped, and a peer could even end up connected to itself. Each
/// process starts searching at a different port, so that concurrent searches do not collide.
fn free_ports() -> io::Result<[Ports; SLOTS]> {
    const FIRST: u32 = 20_000;
    const BLOCK: u32 = 2 * SLOTS as u32;
    const BLOCKS: u32 = 600;
    static SEARCHES: AtomicU32 = AtomicU32::new(0);
    let mut refused = io::ErrorKind::AddrInUse.into();
    for _ in 0..BLOCKS {
        let search = SEARCHES.fetch_add(1, Ordering::Relaxed);
        let block = std::process::id().wrapping_mul(11).wrapping_add(search) % BLOCKS;
        let first = u16::try_from(FIRST + block * BLOCK).expect("port should be below 32,000");
        let ports = std::array::from_fn(|which| {
            let client = first + 2 * which as u16;
            let peer = client + 1;
            Ports { client, peer }
        });
        let held: io::Result<Vec<TcpListener>> = ports
            .iter()
            .flat_map(|ports| [ports.client, ports.peer])
            .map(|port| TcpListener::bind(("127.0.0.1", port)))
            .collect();
        match held {
            Ok(_) => return Ok(ports),
            Err(error) => refused = error,
        }
    }
    Err(refused)
}

/// Returns a random number derived from the standard library's hash map seed.
pub(super) fn random() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_directory_keeps_its_ports() {
        let dir = std::env::temp_dir().join(format!("little-raft-ports-{}", std::process::id()));
        let program = Path::new("unused");
        let first = Replicas::new(program, &dir, &[]).expect("directory should be created");
        let again = Replicas::new(program, &dir, &[]).expect("directory should be reusable");
        assert_eq!(first.serve_flags(2), again.serve_flags(2));
        fs::write(dir.join("ports"), "20000 x\n").expect("ports file should be writable");
        let error = Replicas::new(program, &dir, &[]).expect_err("ports file should be rejected");
        assert!(error.to_string().contains("not a valid ports file"));
        drop(fs::remove_dir_all(&dir));
    }
}
