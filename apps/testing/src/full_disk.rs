//! Fills the disks of one, two and then all three replicas of an app while it is under load.
//!
//! Each disk is a tmpfs, so the test is skipped if the user lacks permission to mount file systems.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::Duration;

use littleraft_test_support::{eventually, skipped};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::{Cluster, Process, ensure};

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
    pub write: fn(&Process, u64, usize) -> Response<u64>,
    /// Returns a set that contains all of the given keys that exist.
    pub read: fn(&Process, &Keys) -> Response<Keys>,
    /// Deletes a key, or `None` if the app does not support deletion.
    pub delete: Option<fn(&Process, u64) -> Response<()>>,
}

/// Three replicas with one small disk each, and the writes that they have acknowledged.
pub struct Scenario {
    app: App,
    cluster: Cluster,
    /// The processes, ordered by ID.
    pub replicas: Vec<Process>,
    /// The disk of each replica.
    pub disks: Vec<Disk>,
    next_number: AtomicU64,
    acknowledged: Mutex<Keys>,
}

impl Scenario {
    /// Starts three replicas. Returns `None` if the test is skipped.
    pub fn start(app: App) -> Option<Self> {
        let mut scenario = Self {
            cluster: Cluster::new(app.binary, 3),
            app,
            replicas: Vec::new(),
            disks: (0..3).map(|_| Disk::mount()).collect::<Option<_>>()?,
            next_number: AtomicU64::new(1),
            acknowledged: Mutex::default(),
        };
        scenario.replicas = (0..3).map(|index| scenario.serve(index)).collect();
        Some(scenario)
    }

    /// Runs the scenario. Panics if a request is sent to a process that has exited.
    pub fn run(&mut self) {
        self.exhaust_one_reserve();
        for count in 1..=3 {
            self.fill_under_load(count);
            self.delete_one(count - 1);
            self.restart(count - 1);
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
            self.replicas[0].await_log("applying is paused");
        }
        write_round();
        self.restart(0);
        self.free_and_resume();
    }

    /// Fills the first `count` disks while one client per replica keeps writing.
    fn fill_under_load(&self, count: usize) {
        let is_done = &AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop_clients = SetOnDrop(is_done);
            for index in 0..3 {
                scope.spawn(move || {
                    while !is_done.load(SeqCst) {
                        // Only acknowledged writes matter, and `write` records them.
                        drop(self.write(index, SMALL_BYTES));
                        thread::sleep(Duration::from_millis(20));
                    }
                });
            }
            self.await_writes(10);
            self.disks[..count].iter().for_each(Disk::fill);
            if count == 1 {
                self.replicas[0].await_log("disk is full");
                self.await_writes(30);
            } else {
                for index in 0..3 {
                    self.await_rejection(index);
                }
            }
        });
    }

    fn await_writes(&self, count: usize) {
        let total = || self.acknowledged.lock().len();
        let target = total() + count;
        eventually(|| ensure(total() >= target, "writes do not succeed"));
    }

    fn await_rejection(&self, index: usize) {
        eventually(|| match self.write(index, SMALL_BYTES) {
            Err(response) if response.contains(self.app.rejection) => Ok(()),
            other => Err(format!("the write is not rejected: {other:?}")),
        });
    }

    fn delete_one(&self, index: usize) {
        let Some(delete) = self.app.delete else {
            return;
        };
        let key = self.acknowledged.lock().pop_last().unwrap();
        eventually(|| delete(&self.replicas[index], key));
        eventually(|| {
            let found = (self.app.read)(&self.replicas[index], &[key].into())?;
            ensure(!found.contains(&key), "the key still exists")
        });
    }

    fn free_and_resume(&self) {
        self.disks.iter().for_each(Disk::free);
        for index in 0..3 {
            let disk = &self.disks[index];
            eventually(|| ensure(disk.reserved_bytes() == 16 << 20, "no complete reserve"));
            eventually(|| self.write(index, SMALL_BYTES));
        }
        self.verify();
    }

    /// Checks that each replica returns all acknowledged writes.
    fn verify(&self) {
        let expected = self.acknowledged.lock().clone();
        for replica in &self.replicas {
            eventually(|| {
                let found = (self.app.read)(replica, &expected)?;
                let lost: Vec<_> = expected.difference(&found).collect();
                ensure(lost.is_empty(), format!("lost writes: {lost:?}"))
            });
        }
    }

    fn write(&self, index: usize, bytes: usize) -> Response<()> {
        let number = self.next_number.fetch_add(1, SeqCst);
        let key = (self.app.write)(&self.replicas[index], number, bytes)?;
        let is_new = self.acknowledged.lock().insert(key);
        assert!(is_new, "key {key} was assigned twice");
        Ok(())
    }

    /// Repeats an idempotent administrative subcommand until it succeeds.
    pub fn administer(&self, args: &[&str]) {
        eventually(|| self.cluster.run(args));
    }

    /// Terminates a process without a graceful shutdown, and restarts it.
    fn restart(&mut self, index: usize) {
        let log = self.replicas.remove(index).log();
        for word in ["has stopped", "panicked", "damaged", "corrupt"] {
            assert!(!log.contains(word), "{log}");
        }
        self.replicas.insert(index, self.serve(index));
        self.replicas[index].await_log("has started");
    }

    fn serve(&self, index: usize) -> Process {
        let data_dir = self.disks[index].data_dir();
        self.cluster
            .serve_without_archive(index as u64 + 1, &data_dir, self.app.flags)
    }
}

/// A small tmpfs.
pub struct Disk(TempDir);

impl Disk {
    fn mount() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=128m", "tmpfs"]);
        let output = mount.arg(dir.path()).output();
        if !output.is_ok_and(|output| output.status.success()) {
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
        let mut ballast = File::options()
            .create(true)
            .append(true)
            .open(self.ballast())
            .unwrap();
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
