//! One server's process, its ports and its disk.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use littleraft_launcher::{MemberFlags, Process};
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};

use crate::common::PROGRAM;
use crate::common::tmpfs::Disk;

/// The timeout for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// A flag that makes servers take snapshots frequently, so that a restarted server has to catch up
/// from a snapshot.
const SNAPSHOT_COUNT: &str = "--snapshot-count=300";
/// The disk is large enough for two full log segments and a store of a few hundred megabytes.
const MOUNT_OPTIONS: &str = "size=512m";

/// The name and the ports of a server.
#[derive(Clone, Debug)]
pub struct Address {
    pub name: String,
    pub client: u16,
    /// The advertised peer port, on which the proxy listens.
    pub public: u16,
    /// The peer port on which the server itself listens.
    pub private: u16,
}

impl Address {
    /// Returns the entry of this server in `--initial-cluster`.
    pub fn entry(&self) -> String {
        format!("{}=http://{}", self.name, self.peer())
    }

    pub fn peer(&self) -> String {
        format!("127.0.0.1:{}", self.public)
    }
}

pub struct Member {
    pub address: Address,
    /// The member ID, which is available once the cluster has started.
    pub id: u64,
    /// Whether the server is a witness, which votes but has no data.
    pub is_witness: bool,
    /// The small disk that holds the server's data, if such a disk could be mounted.
    pub disk: Option<Disk>,
    process: Process,
    /// The `strace` process that delays the server's syncs.
    tracer: Option<Child>,
    dir: PathBuf,
    /// Whether the server is expected to exit because of a fault.
    may_exit: bool,
    is_paused: bool,
}

impl Member {
    /// Configures a server without starting it. `cluster` and `state` are the values of
    /// `--initial-cluster` and `--initial-cluster-state`, and `witness` is the name of the witness.
    pub fn new(
        address: Address,
        dir: &Path,
        cluster: &str,
        state: &str,
        witness: Option<&str>,
    ) -> Self {
        let dir = dir.join(&address.name);
        let data = dir.join("data");
        fs::create_dir_all(&data).expect("temp dir should be writable");
        let flags = MemberFlags {
            client_url: &format!("http://127.0.0.1:{}", address.client),
            listen_peer_url: &format!("http://127.0.0.1:{}", address.private),
            advertise_peer_url: &format!("http://{}", address.peer()),
            initial_cluster: cluster,
            data_dir: &data,
        };
        // Make the shell ignore SIGXFSZ, so that a write beyond the file size limit returns an
        // error instead of killing the server.
        let mut args = flags.after(&[
            "-c",
            "trap '' XFSZ; exec \"$0\" \"$@\"",
            PROGRAM,
            "serve",
            &format!("--name={}", address.name),
            &format!("--initial-cluster-state={state}"),
            "--initial-cluster-token=chaos",
            "--exit-with-stdin",
            SNAPSHOT_COUNT,
        ]);
        if let Some(name) = witness {
            args.push(format!("--initial-witnesses={name}"));
        }
        let is_witness = witness == Some(&address.name);
        if is_witness {
            args.push("--witness".into());
        }
        Self {
            address,
            id: 0,
            is_witness,
            disk: None,
            process: Process::new("sh", args, Some(dir.join("log"))),
            tracer: None,
            dir,
            may_exit: false,
            is_paused: false,
        }
    }

    /// Mounts a small disk on the data directory, if permitted.
    pub fn mount(&mut self) {
        self.disk = Disk::at(&self.dir.join("data"), MOUNT_OPTIONS);
    }

    pub fn start(&mut self) {
        assert!(!self.is_running(), "{} is already running", self.address.name);
        // Use a separate process group, so that the kernel resumes a paused server when the test
        // exits, and the server can then exit too.
        self.process.start_with(|command| command.process_group(0));
        self.may_exit = false;
    }

    pub fn is_running(&self) -> bool {
        self.process.is_running()
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
        self.is_paused = false;
    }

    /// Stops the server with SIGTERM. If the server does not exit in time, kills it and returns an
    /// error.
    pub async fn stop(&mut self) -> Result<(), String> {
        if !self.is_running() {
            // The server already exited because its disk failed.
            return Ok(());
        }
        self.may_exit = true;
        self.process.request_stop();
        let started_at = Instant::now();
        while started_at.elapsed() < STOP_TIMEOUT {
            if let Some(status) = self.exit_status() {
                return status.map(drop);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        self.kill();
        let name = &self.address.name;
        Err(format!("{name} did not stop within {STOP_TIMEOUT:?}"))
    }

    pub fn pause(&mut self) {
        if self.is_running() {
            self.process.pause();
        }
        self.is_paused = true;
    }

    pub fn resume(&mut self) {
        if self.is_running() {
            self.process.resume();
        }
        self.is_paused = false;
    }

    /// Limits the server's file size to `bytes`, so that writes beyond it fail.
    pub fn limit_files(&mut self, bytes: u64) {
        self.may_exit = true;
        self.set_limit(Some(bytes));
    }

    /// Removes the file size limit. The server may already have exited.
    pub fn lift_limit(&mut self) {
        self.set_limit(None);
    }

    /// Delays each sync by `by`, if tracing processes is permitted.
    pub fn slow_disk(&mut self, by: Duration) {
        if !self.is_running() {
            return;
        }
        let inject = format!("inject=fdatasync,fsync:delay_enter={}", by.as_micros());
        let mut strace = Command::new("strace");
        strace
            .args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync,fsync"])
            .args(["-e", &inject, "-p", &self.process.pid().to_string()])
            .stderr(Stdio::null());
        self.tracer = strace.spawn().ok();
    }

    /// Stops delaying syncs.
    pub fn restore_disk_speed(&mut self) {
        if let Some(mut tracer) = self.tracer.take() {
            // On SIGTERM, `strace` detaches from the server.
            let _ = kill_process(Pid::from_child(&tracer), Signal::TERM);
            tracer.wait().expect("failed to wait for the process");
        }
    }

    fn set_limit(&self, bytes: Option<u64>) {
        let limit = Rlimit { current: bytes, maximum: None };
        if self.is_running() {
            // This fails if the process has just exited.
            let _ = prlimit(Some(self.process.pid()), Resource::Fsize, limit);
        }
    }

    /// Marks the current server process as expected to exit, because its disk is about to fail or
    /// the member is being removed.
    pub fn expect_exit(&mut self) {
        self.may_exit = true;
    }

    /// Returns the exit status if the server has exited, or an error if the exit was unexpected.
    pub fn exit_status(&mut self) -> Option<Result<ExitStatus, String>> {
        if !self.is_running() {
            return None;
        }
        let status = self.process.exit_status()?;
        self.is_paused = false;
        // No fault may cause a panic, so the exit code must be 0 or 1.
        if self.may_exit && status.code().is_some_and(|code| code < 2) {
            return Some(Ok(status));
        }
        let name = &self.address.name;
        Some(Err(format!("{name} exited unexpectedly with {status}: {}", self.log_tail())))
    }

    fn log_tail(&self) -> String {
        let logged = self.process.logged();
        let lines: Vec<&str> = logged.lines().rev().take(5).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    /// Returns the size of its largest file.
    pub fn largest_file(&self) -> u64 {
        fn largest(dir: &Path) -> u64 {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            let sizes = entries.map(|entry| match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => largest(&entry.path()),
                Ok(metadata) => metadata.len(),
                Err(_) => 0,
            });
            sizes.max().unwrap_or(0)
        }
        largest(&self.dir)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
        self.restore_disk_speed();
    }
}
