//! Tests that an archive in a local directory is durable.

use std::fs;

use super::*;

#[test]
fn existing_file_is_not_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("parent/archive");
    let archive = with_small_parts(Archive::open(root.to_str().unwrap()).unwrap());
    assert!(archive.bucket.create("first", &1u64).unwrap());
    // This is what a writer leaves behind if it is killed before it syncs the directories.
    let file = root.join("outer/inner/second");
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, "existing").unwrap();
    assert!(!archive.bucket.create("outer/inner/second", &2u64).unwrap());
    assert_eq!(fs::read(file).unwrap(), b"existing");
}

/// Runs the test above under `strace`.
#[cfg(target_os = "linux")]
#[test]
fn all_parent_directories_are_synced() {
    let output = std::process::Command::new("strace")
        .args(["-f", "-y", "-e", "trace=fsync"])
        .arg(std::env::current_exe().unwrap())
        .arg("existing_file_is_not_replaced")
        .output();
    let Ok(output) = output else {
        return littleraft_test_support::skipped("strace is not installed");
    };
    assert!(output.status.success(), "{output:?}");
    let trace = String::from_utf8_lossy(&output.stderr);
    let mut unsynced = vec!["parent", "archive", "outer", "inner"];
    unsynced.retain(|dir| !trace.contains(&format!("/{dir}>")));
    assert!(unsynced.is_empty(), "{unsynced:?} not synced:\n{trace}");
}
