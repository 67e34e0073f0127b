//! The names and the layout of a replica's files, and other files next to them.

use std::fs;
use std::path::PathBuf;

use littleraft::error::StartError;

use crate::common::hosts::{Hosts, await_healthy, await_status};
use crate::common::store::Mode;
use crate::common::{overwrite, stop, wait};

#[test]
fn files_of_the_application_survive_a_repair() {
    let hosts = Hosts::new();
    let names = [
        "upload.tmp",
        "paper.recycled",
        "lost+found/1",
        "corrupt/1",
        "state/settings.json",
        "snapshots/monday.backup",
        "snapshots/1.tmp",
        "snapshots/0-download.part",
    ];
    let paths = names.map(|name| hosts.data(3).join(name));
    for path in &paths {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "mine").unwrap();
    }
    let [_first, _second, third] = hosts.start_three();
    wait(third.take_snapshot()).unwrap();
    stop([third]);
    fs::remove_file(hosts.data(3).join("manifest")).unwrap();
    let third = hosts.start(hosts.initial(3, 3));
    await_healthy(&third);
    assert!(!third.status().repair.unwrap().old_data.unwrap().exists());
    for path in paths {
        assert!(path.exists(), "{}", path.display());
    }
}

#[test]
fn chosen_state_directory_is_never_deleted() {
    let hosts = Hosts::new();
    let dir = |id| hosts.volume(5).join(format!("app-{id}"));
    let start =
        |id| hosts.try_start_store(hosts.initial(id, 3).state_dir(dir(id)), Mode::PerCommand);
    let others = [1, 2].map(|id| hosts.start_store(hosts.initial(id, 3)));
    let third = start(3).unwrap();
    wait(third.propose(1)).unwrap();
    stop([third]);
    fs::write(dir(3).join("contract.pdf"), "mine").unwrap();
    hosts.wipe(3);
    let third = start(3).unwrap();
    await_status(&third, |status| {
        status.repair.as_ref().is_some_and(|repair| repair.finished_at.is_some())
    });
    stop(others.into_iter().chain([third]));
    let mut dirs = fs::read_dir(hosts.volume(5)).unwrap();
    assert!(dirs.any(|dir| dir.unwrap().path().join("contract.pdf").exists()));
}

#[test]
fn file_in_the_place_of_the_member_file_is_rejected() {
    for place in [|dir: PathBuf| dir.join("members"), |dir: PathBuf| dir.with_extension("member")] {
        let hosts = Hosts::new();
        let path = place(hosts.data(1));
        fs::create_dir_all(hosts.data(1)).unwrap();
        fs::write(&path, "mine").unwrap();
        let error = hosts.try_start(hosts.initial(1, 1)).unwrap_err();
        assert!(matches!(error, StartError::Config(_)), "{error}");
        assert_eq!(fs::read(path).unwrap(), b"mine");
    }
}

#[test]
fn state_directory_that_cannot_be_moved_is_rejected() {
    let hosts = Hosts::new();
    let nested = [hosts.volume(1), hosts.data(1), hosts.data(1).join("snapshots")];
    let mount_point = cfg!(target_os = "linux").then(|| "/proc".into());
    for dir in nested.into_iter().chain(mount_point) {
        let started = hosts.try_start_store(hosts.initial(1, 1).state_dir(dir), Mode::Buffered);
        assert!(matches!(started, Err(StartError::Config(_))), "{started:?}");
        assert!(!hosts.volume(1).exists());
    }
}

/// Cleanup jobs delete `*.log`.
#[test]
fn no_file_looks_like_a_text_log() {
    let hosts = Hosts::new();
    stop([hosts.start(hosts.initial(1, 1))]);
    for file in fs::read_dir(hosts.data(1)).unwrap() {
        assert_ne!(file.unwrap().path().extension(), Some("log".as_ref()));
    }
}

#[test]
fn flipped_bit_in_the_format_version_is_repaired() {
    let hosts = Hosts::new();
    let [_first, _second, third] = hosts.start_three();
    stop([third]);
    overwrite(&hosts.data(3).join("identity"), 10, &[4]);
    await_healthy(&hosts.start(hosts.initial(3, 3)));
}
