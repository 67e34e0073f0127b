//! The file next to the data directory, which records a member's peers.

use std::fs;

use littleraft::error::StartError;

use crate::common::hosts::{Hosts, propose, remove};
use crate::common::{stop, until};

#[test]
fn removed_member_deletes_its_member_file() {
    let hosts = Hosts::new();
    let [first, _second, _third] = hosts.start_three();
    assert!(hosts.member_file(3).exists());
    remove(&first, 3);
    until("the member file is deleted", || !hosts.member_file(3).exists());
}

#[test]
fn unreadable_member_file_is_not_treated_as_missing() {
    let hosts = Hosts::new();
    // Reading a directory as a file fails for every user, including root.
    fs::create_dir_all(hosts.member_file(1)).unwrap();
    let error = hosts.try_start(hosts.initial(1, 1)).unwrap_err();
    assert!(
        matches!(&error, StartError::Io { context, .. } if context.contains("member file")),
        "{error}"
    );
}

#[test]
fn failed_write_of_the_member_file_is_retried() {
    let hosts = Hosts::new();
    let [_first, _second, third] = hosts.start_three();
    stop([third]);
    // A directory in its place makes the write fail.
    let file = hosts.member_file(3);
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    propose(&hosts.start(hosts.initial(3, 3)), "after the restart");
    hosts.await_report(3, "cannot write the member file");
    fs::remove_dir(&file).unwrap();
    until("the member file", || file.is_file());
}
