//! A cluster of child processes, with an archive.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use littleraft_test_support::{eventually, free_address};
use tempfile::TempDir;

use crate::{Process, ensure};

const ADMIN_TOKEN_FILE: &str = "admin-token";

/// The data directories and the archive of a test cluster.
pub struct Cluster {
    binary: &'static str,
    directory: TempDir,
    size: u64,
    members: String,
    has_elections: bool,
    /// The admin address of replica 1.
    pub endpoint: SocketAddr,
    /// The token file that replicas and commands receive through the environment.
    pub admin_token_file: Option<&'static str>,
    /// The value of `--archive-max-lag` for the replicas that start from now on.
    pub max_lag: &'static str,
}

impl Cluster {
    /// Prepares a cluster of `size` replicas of `binary`. Once
    /// [`serve`](Self::serve) has returned, a busy host does not change its leader.
    pub fn new(binary: &'static str, size: u64) -> Self {
        let members: Vec<String> = (1..=size)
            .map(|id| format!("{id}={}", free_address()))
            .collect();
        let directory = tempfile::tempdir().expect("temp dir should be created");
        fs::write(directory.path().join(ADMIN_TOKEN_FILE), "admin-secret")
            .expect("token should be written");
        Self {
            binary,
            directory,
            endpoint: free_address(),
            admin_token_file: Some(ADMIN_TOKEN_FILE),
            size,
            members: format!("--members={}", members.join(",")),
            has_elections: false,
            max_lag: "20ms",
        }
    }

    /// Keeps the default election timeout, for a test that needs it to expire, for example after a
    /// restart. On a busy host, the leader can then change at any time.
    pub fn with_elections(mut self) -> Self {
        self.has_elections = true;
        self
    }

    /// Returns a path in the test's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts all replicas without waiting for the archive.
    pub fn serve(&self, flags: &[&str]) -> Vec<Process> {
        let replicas = self.spawn(flags);
        if self.size > 1 && !self.has_elections {
            self.disable_elections(flags);
        }
        replicas
    }

    fn spawn(&self, flags: &[&str]) -> Vec<Process> {
        (1..=self.size)
            .map(|id| self.serve_one(id, flags))
            .collect()
    }

    /// Starts one replica.
    pub fn serve_one(&self, id: u64, flags: &[&str]) -> Process {
        let mut command = self.command(&["serve", "--archive-url=archive"]);
        command.args(["--archive-max-lag", self.max_lag]);
        command.arg(format!("--listen-admin={}", self.admin_address(id)));
        Process::serve(command.args(self.member_flags(id)).args(flags))
    }

    /// Starts one replica that keeps its data in `data_dir` and does not use the archive.
    pub fn serve_without_archive(&self, id: u64, data_dir: &Path, flags: &[&str]) -> Process {
        let mut command = self.command(&["serve", &format!("--id={id}"), &self.members]);
        command.env_remove("LITTLE_RAFT_ARCHIVE_URL");
        command.arg(format!("--listen-admin={}", self.admin_address(id)));
        Process::serve(command.arg("--data-dir").arg(data_dir).args(flags))
    }

    fn admin_address(&self, id: u64) -> SocketAddr {
        if id == 1 {
            self.endpoint
        } else {
            free_address()
        }
    }

    /// Starts a new replica with the peer address `address`. It is configured through the
    /// environment.
    pub fn join(&self, id: u64, address: SocketAddr, flags: &[&str]) -> Process {
        let mut command = self.command(&["serve", "--archive-url=archive"]);
        command
            .env("LITTLE_RAFT_ID", id.to_string())
            .env("LITTLE_RAFT_DATA_DIR", id.to_string())
            .env("LITTLE_RAFT_PEER_ADDRESS", address.to_string())
            .env("LITTLE_RAFT_LISTEN_ADMIN", free_address().to_string())
            .env("LITTLE_RAFT_JOIN", self.first_peer());
        Process::serve(command.args(flags))
    }

    /// Returns the peer address of replica 1.
    fn first_peer(&self) -> &str {
        let address = self.members.split(['=', ',']).nth(2);
        address.expect("cluster should have a member")
    }

    /// Starts all replicas and waits until the archive has a restorable point in time.
    pub fn start(&self, flags: &[&str]) -> Vec<Process> {
        let replicas = self.serve(flags);
        self.await_snapshot();
        replicas
    }

    /// Waits until the newest timeline has a restorable point in time.
    pub fn await_snapshot(&self) {
        eventually(|| {
            let list = self.run(&["archive", "list", "--archive-url=archive"])?;
            let newest = list.rsplit(" of cluster ").next().unwrap_or_default();
            ensure(newest.contains("\n  from "), list)
        });
    }

    /// Records the current time, waits until that point in time can be restored from the archive,
    /// and returns it. All subsequent writes have a later cluster time.
    pub fn restore_point(&self) -> String {
        let time = humantime::format_rfc3339_nanos(SystemTime::now()).to_string();
        eventually(|| self.run(&["restore", "archive", "--dry-run", "--at", &time]));
        time
    }

    /// Deletes all data directories and restores them to a point in time. The member files next to
    /// the directories are kept.
    pub fn restore(&self, time: &str) {
        self.restore_all(&["--at", time]);
    }

    fn restore_all(&self, target: &[&str]) {
        let restore = |id: u64, flags: &[&str]| {
            fs::remove_dir_all(self.path(&id.to_string())).expect("data directory should exist");
            self.restore_one(id, flags).expect("restore should succeed")
        };
        let output = restore(1, target);
        for id in 2..=self.size {
            let rest = output.split("--timeline ").nth(1);
            let rest = rest.expect("restore should print the timeline ID");
            restore(id, &["--timeline", &rest[..16]]);
        }
    }

    /// Verifies the archive once it has all writes, and then deletes all data. The replicas must
    /// refuse to start empty, and are then restored.
    pub fn lose_all_disks(&self, replicas: Vec<Process>) -> Vec<Process> {
        self.restore_point();
        self.run(&["archive", "verify", "--archive-url=archive"])
            .expect("archive should be intact");
        drop(replicas);
        for id in 1..=self.size {
            self.wipe(id);
        }
        let waiting = self.spawn(&[]);
        for replica in &waiting {
            replica.await_log("apps/docs/archive.md");
            assert!(!replica.log().contains("has started"));
        }
        drop(waiting);
        self.restore_all(&[]);
        self.start(&[])
    }

    /// Deletes the data directory and the member file of a replica.
    pub fn wipe(&self, id: u64) {
        fs::remove_dir_all(self.path(&id.to_string())).expect("data directory should exist");
        // A sole member has no member file.
        drop(fs::remove_file(self.path(&format!("{id}.member"))));
    }

    /// Bootstraps a sole replica without the archive, so that the archive is not checked.
    pub fn bootstrap_without_archive(&self) {
        let replica = self.serve_without_archive(1, &self.path("1"), &[]);
        replica.await_log("has started");
    }

    /// Restores one replica from the archive, and returns the command's output.
    pub fn restore_one(&self, id: u64, flags: &[&str]) -> Result<String, String> {
        self.run_for(id, &[&["restore", "archive"], flags].concat())
    }

    /// Runs a subcommand with the flags of one replica.
    pub fn run_for(&self, id: u64, args: &[&str]) -> Result<String, String> {
        run_to_completion(self.command(args).args(self.member_flags(id)))
    }

    /// Runs a subcommand in the test's directory. Returns stdout on success, and stderr on failure.
    pub fn run(&self, args: &[&str]) -> Result<String, String> {
        // An administrative command has no effect if its initial status request times out.
        let is_unsent = |error: &str| {
            error.contains("cannot reach a replica") && error.contains("deadline has elapsed")
        };
        eventually(|| match run_to_completion(&mut self.command(args)) {
            Err(error) if is_unsent(&error) => Err(error),
            result => Ok(result),
        })
    }

    /// Sets a long election timeout, so that a busy host does not cause elections.
    pub fn disable_elections(&self, serve_flags: &[&str]) {
        let mut args = vec!["timing", "set", "--election", "10s"];
        args.extend(
            serve_flags
                .iter()
                .filter(|flag| flag.starts_with("--peer-")),
        );
        eventually(|| self.run(&args));
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(self.binary);
        command.current_dir(&self.directory).args(args);
        command.env("LITTLE_RAFT_ENDPOINTS", self.endpoint.to_string());
        if let Some(file) = self.admin_token_file {
            command.env("LITTLE_RAFT_ADMIN_TOKEN_FILE", file);
        }
        command.env("LITTLE_RAFT_ARCHIVE_URL", "archive");
        command
    }

    fn member_flags(&self, id: u64) -> [String; 3] {
        let members = self.members.clone();
        [format!("--id={id}"), members, format!("--data-dir={id}")]
    }
}

fn run_to_completion(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("process should start");
    let text = |bytes| String::from_utf8(bytes).expect("output should be UTF-8");
    if output.status.success() {
        Ok(text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}
