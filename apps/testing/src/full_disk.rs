//! Fills the disks of one, two and then all three replicas of an app while it is under load.
//!
//! Each disk is a tmpfs, so the test is skipped if the user lacks permission to mount file systems.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::Duration;

use littleraft_test_support::{eventually, free_address, skipped};
use tempfile::{NamedTempFile, TempDir};

use crate::program::Program;

const SMALL_BYTES: usize = 100;
const LARGE_BYTES: usize = 60_000;

/// The keys of a set of records.
pub type Keys = BTreeSet<u64>;
/// The result of a request. An error contains the response.
pub type Response<T> = Result<T, String>;

/// The app-specific parts of the scenario.
pub struct App {
    /// The path of the app's binary.
    pub binary: &'static str,
    /// Additional flags for `serve`.
    pub flags: &'static [&'static str],
    /// Whether the app's state machine writes to the disk.
    pub is_durable: bool,
    /// A substring of the response to a write that is rejected for lack of space.
    pub rejection: &'static str,
    /// Writes a record with the given unique number and size, and returns its key.
    pub write: fn(&Program, u64, usize) -> Response<u64>,
    /// Returns a set that contains all of the given keys that exist.
    pub read: fn(&Program, &Keys) -> Response<Keys>,
    /// Deletes a key, or `None` if the app does not support deletion.
    pub delete: Option<fn(&Program, u64) -> Response<()>>,
}

/// Three replicas with one small disk each, and the writes that they have acknowledged.
pub struct Cluster {
    app: App,
    members: String,
    /// The admin addresses.
    endpoints: [String; 3],
    token_file: NamedTempFile,
    /// The processes, ordered by ID.
    pub replicas: Vec<Program>,
    /// The disk of each replica.
    pub disks: Vec<Disk>,
    next_number: AtomicU64,
    acknowledged: Mutex<Keys>,
}

impl Cluster {
    /// Starts three replicas. Returns `None` if the test is skipped.
    pub fn start(app: App) -> Option<Self> {
        let members = [1, 2, 3].map(|id| format!("{id}={}", free_address()));
        let token_file = NamedTempFile::new().unwrap();
        fs::write(&token_file, "admin-secret").unwrap();
        let mut cluster = Self {
            app,
            endpoints: [(); 3].map(|()| free_address().to_string()),
            token_file,
            members: format!("--members={}", members.join(",")),
            replicas: Vec::new(),
            disks: (0..3).map(|_| Disk::mount()).collect::<Option<_>>()?,
            next_number: AtomicU64::new(1),
            acknowledged: Mutex::default(),
        };
        cluster.replicas = Vec::from_iter((0..3).map(|at| cluster.serve(at, cluster.app.flags)));
        Some(cluster)
    }

    /// Runs the scenario. Panics if a request is sent to a process that has exited.
    pub fn survive_full_disks(&mut self) {
        self.exhaust_one_reserve();
        for count in 1..=3 {
            self.fill_under_load(count);
            self.delete_one(count - 1);
            self.restart(count - 1, self.app.flags);
            self.verify();
            self.free_and_resume();
        }
    }

    /// Uses up all disk space on one replica, including the space that its reserve file releases,
    /// while the other replicas accept writes.
    fn exhaust_one_reserve(&mut self) {
        eventually(|| self.write(0, SMALL_BYTES));
        self.verify();
        let disk = &self.disks[0];
        eventually(|| ensure(disk.reserved_bytes() > 0, "reserve is missing"));
        eventually(|| {
            disk.fill();
            ensure(
                disk.reserved_bytes() <= 1 << 20,
                "the reserve is not released",
            )
        });
        // One round of writes fits into the log's preallocated segment, so the state machine runs
        // out of space before the log does.
        let write_round = || {
            for _ in 0..12 {
                // Fill the disk again, because the replica may have freed space, for example after
                // failing to preallocate a segment.
                disk.fill();
                eventually(|| self.write(1, LARGE_BYTES));
            }
        };
        write_round();
        if self.app.is_durable {
            self.await_log(0, "applying is paused");
        }
        write_round();
        self.restart(0, self.app.flags);
        self.free_and_resume();
    }

    /// Fills the first `count` disks while one client per replica keeps writing.
    fn fill_under_load(&self, count: usize) {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop_clients = SetOnDrop(is_over);
            for at in 0..3 {
                scope.spawn(move || {
                    while !is_over.load(SeqCst) {
                        // Only acknowledged writes matter, and `write` records them.
                        drop(self.write(at, SMALL_BYTES));
                        thread::sleep(Duration::from_millis(20));
                    }
                });
            }
            self.await_writes(10);
            self.disks[..count].iter().for_each(Disk::fill);
            if count == 1 {
                self.await_log(0, "disk is full");
                self.await_writes(30);
            } else {
                (0..3).for_each(|at| self.await_rejection(at));
            }
        });
    }

    fn await_log(&self, at: usize, text: &str) {
        eventually(|| {
            ensure(
                self.replicas[at].log().contains(text),
                &format!("no `{text}`"),
            )
        });
    }

    fn await_writes(&self, count: usize) {
        let total = || self.acknowledged.lock().unwrap().len();
        let goal = total() + count;
        eventually(|| ensure(total() >= goal, "writes do not succeed"));
    }

    fn await_rejection(&self, at: usize) {
        eventually(|| match self.write(at, SMALL_BYTES) {
            Err(response) if response.contains(self.app.rejection) => Ok(()),
            other => Err(format!("the write is not rejected: {other:?}")),
        });
    }

    fn delete_one(&self, at: usize) {
        let Some(delete) = self.app.delete else {
            return;
        };
        let key = self.acknowledged.lock().unwrap().pop_last().unwrap();
        eventually(|| delete(&self.replicas[at], key));
        eventually(|| {
            let found = (self.app.read)(&self.replicas[at], &[key].into())?;
            ensure(!found.contains(&key), "the key still exists")
        });
    }

    fn free_and_resume(&self) {
        self.disks.iter().for_each(Disk::free);
        for at in 0..3 {
            let disk = &self.disks[at];
            eventually(|| ensure(disk.reserved_bytes() == 16 << 20, "no complete reserve"));
            eventually(|| self.write(at, SMALL_BYTES));
        }
        self.verify();
    }

    /// Checks that each replica returns all acknowledged writes.
    fn verify(&self) {
        let expected = self.acknowledged.lock().unwrap().clone();
        for replica in &self.replicas {
            eventually(|| {
                let found = (self.app.read)(replica, &expected)?;
                let lost = Vec::from_iter(expected.difference(&found));
                ensure(lost.is_empty(), &format!("lost writes: {lost:?}"))
            });
        }
    }

    fn write(&self, at: usize, bytes: usize) -> Response<()> {
        let number = self.next_number.fetch_add(1, SeqCst);
        let key = (self.app.write)(&self.replicas[at], number, bytes)?;
        let is_new = self.acknowledged.lock().unwrap().insert(key);
        assert!(is_new, "key {key} was assigned twice");
        Ok(())
    }

    /// Repeats an idempotent administrative subcommand until it succeeds.
    pub fn administer(&self, words: &[&str]) {
        let mut command = Command::new(self.app.binary);
        command
            .args(words)
            .args(["--endpoints", &self.endpoints[2]]);
        command
            .arg("--admin-token-file")
            .arg(self.token_file.path());
        eventually(|| {
            let output = command.output().unwrap();
            ensure(output.status.success(), &format!("{output:?}"))
        });
    }

    /// Terminates a process without a graceful shutdown, and restarts it.
    pub fn restart(&mut self, at: usize, flags: &[&str]) {
        let log = self.replicas.remove(at).log();
        for word in ["has stopped", "panicked", "damaged", "corrupt"] {
            assert!(!log.contains(word), "{log}");
        }
        self.replicas.insert(at, self.serve(at, flags));
        self.await_log(at, "has started");
    }

    fn serve(&self, at: usize, flags: &[&str]) -> Program {
        let mut command = Command::new(self.app.binary);
        command.args(["serve", &self.members, &format!("--id={}", at + 1)]);
        command.arg("--data-dir").arg(self.disks[at].data_dir());
        command.args(["--listen-admin", &self.endpoints[at]]);
        command
            .arg("--admin-token-file")
            .arg(self.token_file.path());
        Program::serve(command.args(flags))
    }
}

/// A small tmpfs.
pub struct Disk(TempDir);

impl Disk {
    fn mount() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=128m", "tmpfs"]);
        if !(mount.arg(dir.path()).output()).is_ok_and(|output| output.status.success()) {
            skipped("this user may not mount a tmpfs");
            return None;
        }
        Some(Self(dir))
    }

    /// Returns the data directory of the replica on this disk.
    pub fn data_dir(&self) -> PathBuf {
        self.0.path().join("data")
    }

    /// Uses up all free space.
    pub fn fill(&self) {
        let mut options = File::options();
        let mut ballast = options.create(true).append(true).open(self.ballast());
        let ballast = ballast.as_mut().unwrap();
        let block = vec![0; 1 << 20];
        while ballast.write_all(&block).is_ok() {}
    }

    fn free(&self) {
        File::create(self.ballast()).unwrap();
    }

    fn ballast(&self) -> PathBuf {
        self.0.path().join("ballast")
    }

    fn reserved_bytes(&self) -> u64 {
        fs::metadata(self.data_dir().join("reserve")).map_or(0, |file| file.len())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("-l").arg(self.0.path()).status());
    }
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// Converts a condition to a result for [`eventually`].
pub fn ensure(condition: bool, error: &str) -> Response<()> {
    condition.then_some(()).ok_or_else(|| error.to_owned())
}
