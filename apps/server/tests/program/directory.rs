//! The error messages and the state of the data directory after a failed start.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use crate::common::seeded::{FailedStart, SeededServer};
use crate::common::timeouts::{output, poll};
use crate::common::{PROGRAM, free_url};
use crate::ctl::{self, soon};

/// A failed start must not leave a data directory behind, because that directory would record
/// members that never existed.
#[test]
fn port_in_use_leaves_no_directory_behind() {
    for flag in ["--listen-client-urls", "--listen-peer-urls"] {
        let mut kept = SeededServer::killed();
        fs::remove_dir_all(kept.data()).expect("path should exist");
        let address = kept.flag(flag).replace("http://", "");
        let held = TcpListener::bind(&address).expect("port should be free");
        kept.refused_with(&[]).with(1, &[&address, " in use", flag]);
        assert!(
            !kept.data().exists(),
            "{flag}: the directory should not exist"
        );
        let other = free_url();
        let initial_member = format!("default={other}");
        kept.0.set_flag("--listen-peer-urls", &other);
        kept.0.set_flag("--initial-advertise-peer-urls", &other);
        kept.0.set_flag("--initial-cluster", &initial_member);
        drop(held);
        kept.0.restart();
        soon(&kept.0.client_url, &["put", "key", "x"]);
    }
}

/// Kills the server at various points during its first start. A partially created store must not be
/// reported as corrupt.
#[test]
fn server_killed_during_bootstrap_starts_again() {
    let mut kept = SeededServer::killed();
    for moment in 0..30 {
        fs::remove_dir_all(kept.data()).expect("path should exist");
        let mut command = Command::new(PROGRAM);
        command.args(kept.0.args()).stderr(Stdio::null());
        let mut begins = command.spawn().expect("process should start");
        poll("the data directory", Duration::from_micros(100), || {
            kept.data().exists()
        });
        thread::sleep(Duration::from_millis(moment) / 2);
        begins.kill().expect("process should be running");
        begins.wait().expect("failed to wait for the process");
        kept.0.restart();
        soon(&kept.0.client_url, &["put", "key", "x"]);
        kept.0.kill();
    }
}

/// Tries several open file limits, each of which makes startup fail at a different point.
#[cfg(target_os = "linux")]
#[test]
fn low_open_file_limit_is_not_blamed_on_disk_or_port() {
    let mut kept = SeededServer::killed();
    let mut advice = 0;
    for files in 9..18 {
        let limited = format!("ulimit -n {files} && exec timeout 5 \"$0\" \"$@\"");
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &limited, PROGRAM]).args(kept.0.args());
        let logged = ctl::text(&output(&mut command).stderr);
        let is_blamed = |what: &&str| logged.contains(what);
        let others = ["check the disk", "choose another"];
        assert_eq!(others.iter().find(|hint| is_blamed(hint)), None, "{logged}");
        advice += usize::from(logged.contains("raise the limit on open files (`ulimit -n`)"));
    }
    assert!(advice > 2, "{advice}");
    kept.is_intact();
}

/// The server must not start an empty cluster in an etcd data directory, because the existing data
/// would then appear to be lost.
#[test]
fn etcd_data_directory_is_left_untouched() {
    let kept = SeededServer::killed();
    let etcds = kept.0.folder.path().join("etcds");
    fs::create_dir_all(etcds.join("member/snap")).expect("directory should be created");
    let rejected = kept.refused_with(&[("--data-dir", &etcds.display().to_string())]);
    rejected.with(1, &["contains etcd data", "use another --data-dir"]);
    assert_eq!(fs::read_dir(&etcds).expect("path should exist").count(), 1);
}

/// The error contains the same hint, regardless of which file or subdirectory is inaccessible.
#[test]
fn permission_error_includes_path_and_hint() {
    let mut kept = SeededServer::killed();
    let data = kept.data();
    let closed = kept.0.folder.path().join("closed");
    fs::create_dir(&closed).expect("directory should be created");
    let parts = [
        (data.join("state/store.redb"), 0o400, &data),
        (data.join("lock"), 0o400, &data),
        (data.clone(), 0o500, &data),
        (data.clone(), 0o000, &data),
        (closed.clone(), 0o500, &closed.join("new")),
    ];
    for (part, mode, data) in parts {
        let before = fs::metadata(&part)
            .expect("path should exist")
            .permissions();
        fs::set_permissions(&part, Permissions::from_mode(mode))
            .expect("permissions should be changed");
        let data = data.display().to_string();
        let rejected = run_unprivileged(&kept.args_with(&[("--data-dir", &data)]));
        fs::set_permissions(&part, before).expect("permissions should be changed");
        let part = part.display().to_string();
        let advice = "check its owner and permissions";
        rejected.with(1, &[&part, "Permission denied", advice]);
    }
    kept.is_intact();
}

/// Runs the binary without privileges, because root can bypass file permissions.
fn run_unprivileged(args: &[String]) -> FailedStart {
    let around: &[&str] = if rustix::process::geteuid().is_root() {
        &["setpriv", "--bounding-set=-all", "--inh-caps=-all"]
    } else {
        &["env"]
    };
    let mut command = Command::new(around[0]);
    command.args(&around[1..]).arg(PROGRAM).args(args);
    let rejected = output(command.stdin(Stdio::null()));
    FailedStart {
        code: rejected.status.code(),
        logged: String::from_utf8_lossy(&rejected.stderr).into_owned(),
    }
}
