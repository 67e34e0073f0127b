//! Tests that a signal ends a restore without leaving a copy of the data behind.

use std::fs;
use std::process::{Child, Command};

use littleraft_test_support::until;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::common::{PROGRAM, temp_dir};
use crate::ctl::after;

/// A restore that has created its temporary directory, and blocks because its backup is a named
/// pipe without a writer.
struct BlockedRestore {
    child: Child,
    dir: TempDir,
}

impl BlockedRestore {
    /// Starts the restore through `env`, which receives `env_flags`.
    fn start(env_flags: &[&str], flags: &[&str]) -> Self {
        let dir = temp_dir();
        let created = Command::new("mkfifo").arg(dir.path().join("backup")).status();
        assert!(created.expect("mkfifo should start").success());
        let child = Command::new("env")
            .args(env_flags)
            .args([PROGRAM, "snapshot", "restore", "backup"])
            .args(flags)
            .current_dir(dir.path())
            .spawn()
            .expect("process should start");
        let restore = Self { child, dir };
        until("the temporary directory", || restore.has_created_files());
        restore
    }

    fn has_created_files(&self) -> bool {
        let files = fs::read_dir(self.dir.path()).expect("directory should exist");
        files.count() > 1
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("process should exist");
    }

    fn assert_clean_exit(mut self, code: i32) {
        let status = self.child.wait().expect("process should exist");
        assert_eq!(status.code(), Some(code));
        assert!(!self.has_created_files());
    }
}

#[test]
fn interrupt_removes_the_temporary_directory() {
    for flags in [&[][..], &["--dry-run"]] {
        let restore = BlockedRestore::start(&[], flags);
        restore.signal(Signal::INT);
        restore.assert_clean_exit(130);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn hangup_removes_the_temporary_directory_unless_it_is_ignored() {
    let restore = BlockedRestore::start(&["--default-signal=HUP"], &[]);
    restore.signal(Signal::HUP);
    restore.assert_clean_exit(129);

    let restore = BlockedRestore::start(&["--ignore-signal=HUP"], &[]);
    restore.signal(Signal::HUP);
    let status = fs::read_to_string(format!("/proc/{}/status", restore.child.id()));
    restore.signal(Signal::TERM);
    let status = status.expect("process should exist");
    let mask = u128::from_str_radix(after(&status, "SigIgn:").trim(), 16);
    assert_eq!(mask.map(|mask| mask & 1), Ok(1), "SIGHUP should stay ignored");
    restore.assert_clean_exit(143);
}
