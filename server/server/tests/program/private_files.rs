//! Other users of the machine can't read the files with data, whatever directory these are in.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::common::{Folder, Server};
use crate::ctl::{ctl, soon};

/// Returns all files below a directory that others have any right to.
fn open_files(dir: &Path) -> Vec<PathBuf> {
    let mut open = Vec::new();
    for entry in fs::read_dir(dir).expect("it can be listed") {
        let path = entry.expect("it can be listed").path();
        let found = fs::metadata(&path).expect("nobody removes it");
        if found.is_dir() {
            open.extend(open_files(&path));
        } else if found.permissions().mode() & 0o077 != 0 {
            open.push(path);
        }
    }
    open
}

#[test]
fn files_with_data_are_for_their_owner_alone() {
    let folder = Folder::new();
    let path = |name: &str| folder.0.join(name).display().to_string();
    for dir in ["data/raft", "restored"] {
        fs::create_dir_all(path(dir)).expect("it is writable");
    }
    let mut server = Server::ours_with(&["--auto-tls", "--snapshot-count=1"]);
    server.kill();
    server.set_flag("--data-dir", &path("data"));
    server.restart();
    let run = |args: &[&str]| {
        let args = [&["--insecure-skip-tls-verify"], args].concat();
        soon(&server.client_url, &args)
    };
    run(&["put", "key", "x"]);
    run(&["defrag"]);
    // An attempt that failed may have left this file, or somebody who wants to read the backup.
    fs::write(path("backup.part"), "").expect("it is writable");
    let for_all = Permissions::from_mode(0o666);
    fs::set_permissions(path("backup.part"), for_all).expect("it is ours");
    run(&["snapshot", "save", &path("backup")]);
    run(&["snapshot", "save", "--format=etcd", &path("for-etcd")]);
    server.stop();
    let into = format!("--data-dir={}", path("restored"));
    let restored = ctl(&["snapshot", "restore", &path("backup"), &into]);
    assert!(restored.status.success(), "{restored:?}");
    assert_eq!(open_files(&folder.0), [] as [PathBuf; 0]);
}
