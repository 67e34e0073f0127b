//! Data files must not be readable by other users, regardless of their directory's permissions.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::common::{Server, temp_dir};
use crate::ctl::{ctl, retry};

/// Returns all files below `dir` that grant any permission to other users.
fn open_files(dir: &Path) -> Vec<PathBuf> {
    let mut open = Vec::new();
    for entry in fs::read_dir(dir).expect("directory should be readable") {
        let path = entry.expect("directory should be readable").path();
        let found = fs::metadata(&path).expect("file should still exist");
        if found.is_dir() {
            open.extend(open_files(&path));
        } else if found.permissions().mode() & 0o077 != 0 {
            open.push(path);
        }
    }
    open
}

#[test]
fn data_files_are_private_to_their_owner() {
    let dir = temp_dir();
    let path = |name: &str| dir.path().join(name).display().to_string();
    for dir in ["data/state", "restored"] {
        fs::create_dir_all(path(dir)).expect("path should be writable");
    }
    let mut server = Server::single_with(&["--auto-tls", "--snapshot-count=1"]);
    server.kill();
    server.set_flag("--data-dir", &path("data"));
    server.restart();
    let run = |args: &[&str]| {
        let args = [&["--insecure-skip-tls-verify"], args].concat();
        retry(&server.client_url, &args)
    };
    run(&["put", "key", "x"]);
    run(&["defrag"]);
    // A world-readable temporary file could be left over from a failed backup, or could have been
    // created by an attacker who wants to read the backup.
    fs::write(path("backup.little-raft-part"), "").expect("path should be writable");
    let for_all = Permissions::from_mode(0o666);
    fs::set_permissions(path("backup.little-raft-part"), for_all)
        .expect("permissions should be changed");
    run(&["snapshot", "save", &path("backup")]);
    run(&["snapshot", "save", "--format=etcd", &path("for-etcd")]);
    server.stop();
    let into = format!("--data-dir={}", path("restored"));
    let restored = ctl(&["snapshot", "restore", &path("backup"), &into]);
    assert!(restored.status.success(), "{restored:?}");
    assert_eq!(open_files(dir.path()), [] as [PathBuf; 0]);
}
