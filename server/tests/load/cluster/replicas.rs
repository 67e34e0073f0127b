//! Runs replicas as child processes that can be started, paused and killed.

use std::path::PathBuf;
use std::process::ExitStatus;

use littleraft_launcher::{Addresses, MemberFlags, Process};
use rustix::process::{Signal, kill_process};

use crate::common::PROGRAM;

/// The number of initial members. This is the smallest cluster that tolerates one failure.
pub const COUNT: usize = 3;
/// The maximum number of replicas, including those that join later.
pub const SLOTS: usize = 10;

/// A set of replicas, each running as a child process with its own data directory. The processes
/// are killed when this value is dropped.
pub struct Replicas {
    dir: PathBuf,
    flags: Vec<String>,
    slots: [Slot; SLOTS],
}

/// The state of a replica's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The process is running or paused.
    Running,
    /// The process was killed, exited after its removal, or has not been started yet.
    Down,
    /// The process exited unexpectedly.
    Exited(ExitStatus),
}

struct Slot {
    addresses: Addresses,
    /// The replicas in `--initial-cluster`.
    initial_members: Vec<usize>,
    process: Option<Process>,
    /// Whether the replica is expected to exit because it is being removed.
    is_leaving: bool,
}

impl Replicas {
    /// Configures replicas that store their data in `dir`, without starting them.
    pub fn new(dir: PathBuf, flags: &[&str]) -> Self {
        Self {
            dir,
            flags: flags.iter().map(|&flag| flag.to_owned()).collect(),
            slots: std::array::from_fn(|_| Slot {
                addresses: Addresses::free(),
                initial_members: (0..COUNT).collect(),
                process: None,
                is_leaving: false,
            }),
        }
    }

    /// Starts a replica that is not running.
    pub fn start(&mut self, replica: usize) {
        self.start_with(replica, &[]);
    }

    /// Starts a replica with `flags` in addition to those of the cluster.
    pub fn start_with(&mut self, replica: usize, flags: &[&str]) {
        assert_ne!(self.state(replica), State::Running, "replica {replica}");
        let mut args = self.args(replica);
        args.extend(flags.iter().map(|&flag| flag.to_owned()));
        let mut process = Process::new(PROGRAM, args, Some(self.log(replica)));
        process.start();
        self.slots[replica].process = Some(process);
    }

    /// Starts a new replica that joins the cluster formed by `members`. The caller must add the
    /// replica to the cluster's membership.
    pub fn join(&mut self, replica: usize, members: &[usize]) {
        self.slots[replica].initial_members = [members, &[replica]].concat();
        self.start(replica);
    }

    /// Kills a replica with SIGKILL.
    pub fn kill(&mut self, replica: usize) {
        self.slots[replica].process = None;
    }

    /// Kills all replicas at once, and then waits for them to exit.
    pub fn kill_all(&mut self) {
        let slots = self.slots.iter_mut();
        let processes: Vec<Process> = slots.filter_map(|slot| slot.process.take()).collect();
        for process in processes.iter().filter(|process| process.is_running()) {
            // The process may have exited in the meantime.
            let _ = kill_process(process.pid(), Signal::KILL);
        }
    }

    /// Returns the process of a replica that has been started.
    pub fn process(&self, replica: usize) -> &Process {
        let process = self.slots[replica].process.as_ref();
        process.expect("replica should have been started")
    }

    /// Returns the state of a replica.
    pub fn state(&mut self, replica: usize) -> State {
        let slot = &mut self.slots[replica];
        let Some(process) = &mut slot.process else {
            return State::Down;
        };
        match process.exit_status() {
            None => State::Running,
            Some(status) if slot.is_leaving && status.success() => State::Down,
            Some(status) => State::Exited(status),
        }
    }

    /// Marks a replica as expected to exit because it is being removed from the cluster.
    pub fn expect_removal(&mut self, replica: usize) {
        self.slots[replica].is_leaving = true;
    }

    /// Returns the client address of a replica, as `host:port`.
    pub fn client_address(&self, replica: usize) -> String {
        self.slots[replica].addresses.client.to_string()
    }

    /// Returns the peer address of a replica, as `host:port`.
    pub fn peer_address(&self, replica: usize) -> String {
        self.slots[replica].addresses.peer.to_string()
    }

    /// Returns the data directory of a replica.
    pub fn data_dir(&self, replica: usize) -> PathBuf {
        self.dir.join(name(replica))
    }

    /// Returns the log file of a replica.
    pub fn log(&self, replica: usize) -> PathBuf {
        self.dir.join(format!("{}.log", name(replica)))
    }

    fn args(&self, replica: usize) -> Vec<String> {
        let peer_url = |member: usize| format!("http://{}", self.peer_address(member));
        let members = self.slots[replica].initial_members.iter();
        let members = members.map(|&member| format!("{}={}", name(member), peer_url(member)));
        let member = MemberFlags {
            client_url: &format!("http://{}", self.client_address(replica)),
            listen_peer_url: &peer_url(replica),
            advertise_peer_url: &peer_url(replica),
            initial_cluster: &members.collect::<Vec<_>>().join(","),
            data_dir: &self.data_dir(replica),
        };
        let mut args = member.after(&["serve", "--exit-with-stdin", "--name", &name(replica)]);
        if replica >= COUNT {
            args.push("--initial-cluster-state=existing".to_owned());
        }
        args.extend_from_slice(&self.flags);
        args
    }
}

fn name(replica: usize) -> String {
    format!("m{replica}")
}
