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
use crate::ctl::{self, retry};

/// A failed start must not leave a data directory behind, because that directory would record
/// members that never existed.
#[test]
fn port_in_use_leaves_no_directory_behind() {
    for flag in ["--listen-client-urls", "--listen-peer-urls"] {
        let mut server = SeededServer::killed();
        fs::remove_dir_all(server.data()).expect("path should exist");
        let address = server.flag(flag).replace("http://", "");
        let listener = TcpListener::bind(&address).expect("port should be free");
        server.failed_start(&[]).assert_error(1, &[&address, " in use", flag]);
        assert!(!server.data().exists(), "{flag}: the directory should not exist");
        let other = free_url();
        let initial_member = format!("default={other}");
        server.0.set_flag("--listen-peer-urls", &other);
        server.0.set_flag("--initial-advertise-peer-urls", &other);
        server.0.set_flag("--initial-cluster", &initial_member);
        drop(listener);
        server.0.restart();
        retry(&server.0.client_url, &["put", "key", "x"]);
    }
}

/// Kills the server at various points during its first start. A partially created store must not be
/// reported as corrupt.
#[test]
fn server_killed_during_bootstrap_starts_again() {
    let mut server = SeededServer::killed();
    for delay in 0..30 {
        fs::remove_dir_all(server.data()).expect("path should exist");
        let mut command = Command::new(PROGRAM);
        command.args(server.0.args()).stderr(Stdio::null());
        let mut child = command.spawn().expect("process should start");
        poll("the data directory", Duration::from_micros(100), || server.data().exists());
        thread::sleep(Duration::from_millis(delay) / 2);
        child.kill().expect("process should be running");
        child.wait().expect("failed to wait for the process");
        server.0.restart();
        retry(&server.0.client_url, &["put", "key", "x"]);
        server.0.kill();
    }
}

/// Tries several open file limits, each of which makes startup fail at a different point.
#[cfg(target_os = "linux")]
#[test]
fn low_open_file_limit_is_not_blamed_on_disk_or_port() {
    let mut server = SeededServer::killed();
    let mut hints = 0;
    for files in 9..18 {
        let limited = format!("ulimit -n {files} && exec timeout 5 \"$0\" \"$@\"");
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &limited, PROGRAM]).args(server.0.args());
        let logged = ctl::text(&output(&mut command).stderr);
        let is_mentioned = |what: &&str| logged.contains(what);
        let others = ["check the disk", "choose another"];
        assert_eq!(others.iter().find(|hint| is_mentioned(hint)), None, "{logged}");
        hints += usize::from(logged.contains("raise the limit on open files (`ulimit -n`)"));
    }
    assert!(hints > 2, "{hints}");
    server.assert_recovers();
}

/// The server must not start an empty cluster in an etcd data directory, because the existing data
/// would then appear to be lost.
#[test]
fn etcd_data_directory_is_left_untouched() {
    let server = SeededServer::killed();
    let etcd_dir = server.0.dir.path().join("etcds");
    fs::create_dir_all(etcd_dir.join("member/snap")).expect("directory should be created");
    let rejected = server.failed_start(&[("--data-dir", &etcd_dir.display().to_string())]);
    rejected.assert_error(1, &["contains etcd data", "use another --data-dir"]);
    assert_eq!(fs::read_dir(&etcd_dir).expect("path should exist").count(), 1);
}

/// The error contains the same hint, regardless of which file or subdirectory is inaccessible.
#[test]
fn permission_error_includes_path_and_hint() {
    let mut server = SeededServer::killed();
    let data = server.data();
    let closed = server.0.dir.path().join("closed");
    fs::create_dir(&closed).expect("directory should be created");
    let paths = [
        (data.join("state/store.redb"), 0o400, &data),
        (data.join("lock"), 0o400, &data),
        (data.join("members"), 0o000, &data),
        (data.clone(), 0o500, &data),
        (data.clone(), 0o000, &data),
        (closed.clone(), 0o500, &closed.join("new")),
    ];
    for (path, mode, data) in paths {
        let before = fs::metadata(&path).expect("path should exist").permissions();
        fs::set_permissions(&path, Permissions::from_mode(mode))
            .expect("permissions should be changed");
        let data = data.display().to_string();
        let rejected = run_unprivileged(&server.args_with(&[("--data-dir", &data)]));
        fs::set_permissions(&path, before).expect("permissions should be changed");
        let path = path.display().to_string();
        let hints = "check its owner and permissions";
        rejected.assert_error(1, &[&path, "Permission denied", hints]);
    }
    server.assert_recovers();
}

/// Runs the binary without privileges, because root can bypass file permissions.
fn run_unprivileged(args: &[String]) -> FailedStart {
    let wrapper: &[&str] = if rustix::process::geteuid().is_root() {
        &["setpriv", "--bounding-set=-all", "--inh-caps=-all"]
    } else {
        &["env"]
    };
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(PROGRAM).args(args);
    let rejected = output(command.stdin(Stdio::null()));
    FailedStart {
        code: rejected.status.code(),
        logged: String::from_utf8_lossy(&rejected.stderr).into_owned(),
    }
}
