//! Hosts with real threads, sockets and files.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{fs, mem};

use littleraft::config::Tls;
use littleraft::membership::MemberChange;
use littleraft::{Context, Replica, StateMachine};
use littleraft_groups::{Error, Groups, Options};
use littleraft_test_support::{Authority, FaultyDisk, Watchdog, eventually, free_address, until};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::common::Journal;

struct Hosts {
    dir: TempDir,
    members: Vec<(u64, String)>,
    _watchdog: Watchdog,
}

impl Hosts {
    fn new(count: u64) -> Self {
        let members = (1..=count).map(|id| (id, free_address().to_string())).collect();
        Self { dir: TempDir::new().unwrap(), members, _watchdog: Watchdog::start() }
    }

    fn options(&self, id: u64) -> Options {
        let dir = self.dir.path().join(id.to_string());
        let mut options = Options::new(id, &self.members[id as usize - 1].1, dir);
        options.threads = 1;
        options
    }

    fn start<M: StateMachine + Default>(&self, options: Options, count: u64) -> Groups<M> {
        let groups = Groups::start(options, |_, builder| builder.start(M::default)).unwrap();
        for group in 0..count {
            groups.create(group, self.members.clone()).unwrap();
        }
        groups
    }

    fn first_segment(&self, id: u64, group: u64) -> PathBuf {
        let dir = self.options(id).dir.join(format!("groups/{group}/data"));
        let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        files
            .filter(|path| path.extension().is_some_and(|extension| extension == "wal"))
            .min()
            .unwrap()
    }
}

fn write(groups: &Groups<Journal>, group: u64, command: &str) {
    eventually(|| groups.get(group).unwrap().propose(command.into()).wait());
}

fn contains(groups: &Groups<Journal>, group: u64, command: &'static str) -> bool {
    let find = move |journal: &Journal| journal.0.iter().any(|applied| applied == command);
    eventually(|| groups.get(group).unwrap().read(find).wait())
}

#[test]
fn hosts_replicate_over_tls_and_reject_another_authority() {
    let hosts = Hosts::new(3);
    let other_dir = TempDir::new().unwrap();
    let [ours, other] = [hosts.dir.path(), other_dir.path()].map(Authority::new);
    let start = |id: u64, authority: &Authority| {
        let issued = authority.issue(&id.to_string());
        let mut options = hosts.options(id);
        options.tls = Some(Tls::from_files(issued.certificate, issued.key, ours.certificate()));
        hosts.start::<Journal>(options, 2)
    };
    let [first, second, third] = [1, 2, 3].map(|id| start(id, &ours));
    write(&first, 1, "secret");
    assert!(contains(&third, 1, "secret") && !contains(&third, 0, "secret"));

    third.stop().wait().unwrap();
    let third = start(3, &other);
    until("a TLS error", || {
        let errors = third.get(0).unwrap().status().disconnected;
        errors.values().any(|error| error.contains("TLS"))
    });
    for groups in [first, second, third] {
        groups.stop().wait().unwrap();
    }
}

#[test]
fn hosts_share_a_secret_which_they_need_beyond_loopback() {
    let hosts = Hosts::new(2);
    let mut open = hosts.options(1);
    open.listen = Some("0.0.0.0:0".into());
    let error = Groups::start(open, |_, builder| builder.start(Journal::default)).unwrap_err();
    assert!(error.to_string().contains("`Options::tls`"), "{error}");

    let [first, second] = [1, 2].map(|id| {
        let mut options = hosts.options(id);
        options.tls = Some(Tls::from_secrets(["4f1c09d2a6b87e35f0c1d94b7a2e6c58"]));
        options.allow_unauthenticated = id == 1;
        hosts.start::<Journal>(options, 1)
    });
    write(&first, 0, "secret");
    assert!(contains(&second, 0, "secret"));
    for groups in [first, second] {
        groups.stop().wait().unwrap();
    }
}

#[test]
fn corrupt_log_is_repaired_in_its_group_only() {
    let hosts = Hosts::new(3);
    let [first, second, third] = [1, 2, 3].map(|id| hosts.start::<Journal>(hosts.options(id), 2));
    for command in ["to be corrupted", "later"] {
        (0..2).for_each(|group| write(&third, group, command));
    }
    third.stop().wait().unwrap();
    let segment = hosts.first_segment(3, 1);
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(9).position(|window| window == b"corrupted").unwrap();
    bytes[at] ^= 1;
    fs::write(&segment, bytes).unwrap();
    // The snapshot of the stop would allow a local repair.
    fs::remove_dir_all(segment.with_file_name("snapshots")).unwrap();

    let third = hosts.start::<Journal>(hosts.options(3), 2);
    assert!(contains(&third, 0, "later") && contains(&third, 1, "to be corrupted"));
    let repaired = [0, 1].map(|group| third.get(group).unwrap().status().repair.is_some());
    assert_eq!(repaired, [false, true]);
    for groups in [first, second, third] {
        groups.stop().wait().unwrap();
    }
}

#[test]
fn stop_releases_the_port_and_the_directory() {
    let hosts = Hosts::new(1);
    let groups = hosts.start::<Journal>(hosts.options(1), 2);
    write(&groups, 1, "kept");
    let mut elsewhere = hosts.options(1);
    elsewhere.address = free_address().to_string();
    let second = Groups::start(elsewhere, |_, builder| builder.start(Journal::default));
    assert!(matches!(second, Err(Error::Locked(_))), "{second:?}");

    groups.stop().wait().unwrap();
    let restarted = hosts.start::<Journal>(hosts.options(1), 2);
    assert!(contains(&restarted, 1, "kept"));

    let replica = restarted.get(0).unwrap();
    let stopped = restarted.stopped();
    drop(restarted);
    stopped.wait().unwrap();
    assert!(replica.status().stopped.is_some());
    TcpListener::bind(&hosts.members[0].1).unwrap();
}

#[test]
fn invalid_options_are_rejected() {
    let start = |options| Groups::start(options, |_, builder| builder.start(Journal::default));
    let mut without_threads = Options::new(1, "localhost:1", "unused");
    without_threads.threads = 0;
    for options in [
        Options::new(0, "localhost:1", "unused"),
        Options::new(1, "0.0.0.0:1", "unused"),
        without_threads,
    ] {
        assert!(matches!(start(options), Err(Error::Options(_))));
    }
}

#[test]
fn raft_threads_never_write_to_the_disk() {
    let hosts = Hosts::new(3);
    let writers = Arc::new(Mutex::new(BTreeSet::new()));
    let all = [1, 2, 3].map(|id| {
        let (disk, writers) = (FaultyDisk::in_memory(), writers.clone());
        disk.before_append(move |_| {
            writers.lock().extend(std::thread::current().name().map(String::from));
            Ok(())
        });
        let start = |_, builder: littleraft::Builder<Journal>| builder.start(Journal::default);
        let groups =
            Groups::start_with_disk(hosts.options(id), Some(Arc::new(disk)), start).unwrap();
        groups.create(0, hosts.members.clone()).unwrap();
        groups
    });
    until("an append to the journal", || {
        write(&all[0], 0, "small");
        writers.lock().contains("groups-journal")
    });
    for command in [&"large".repeat(8 << 10), "small"] {
        write(&all[0], 0, command);
    }
    for groups in all {
        groups.stop().wait().unwrap();
    }
    assert!(!writers.lock().contains("groups-raft"), "{writers:?}");
}

/// Blocks the commands of [`Gated`] while it is locked.
static GATE: LazyLock<RwLock<()>> = LazyLock::new(RwLock::default);

#[derive(Default, Serialize, Deserialize)]
struct Gated;

impl StateMachine for Gated {
    type Command = bool;
    type Response = ();

    fn apply(&mut self, blocks: bool, _: &Context) {
        drop(blocks.then(|| GATE.read()));
    }
}

#[test]
fn blocked_state_machines_do_not_stall_other_groups() {
    let hosts = Hosts::new(1);
    let groups = hosts.start::<Gated>(hosts.options(1), 9);
    let replicas: Vec<Replica<Gated>> = (0..9).map(|group| groups.get(group).unwrap()).collect();
    replicas.iter().for_each(|replica| eventually(|| replica.propose(false).wait()));

    let gate = GATE.write();
    for replica in &replicas[1..] {
        let committed = replica.status().committed;
        drop(replica.propose(true));
        until("the commit", || replica.status().committed > committed);
    }
    eventually(|| replicas[0].propose(false).wait());
    drop(gate);
    groups.stop().wait().unwrap();
}

#[test]
fn slow_start_does_not_stall_other_groups() {
    let hosts = Hosts::new(1);
    let gate = Arc::new(RwLock::new(()));
    let closed = gate.write();
    let (started, has_started) = std::sync::mpsc::channel();
    let shared = (gate.clone(), started);
    let groups = Groups::start(hosts.options(1), move |group, builder| {
        let (gate, started) = shared.clone();
        builder.start(move || {
            if group == 1 {
                started.send(()).unwrap();
                drop(gate.read());
            }
            Journal::default()
        })
    })
    .unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| groups.create(1, hosts.members.clone()).unwrap());
        has_started.recv().unwrap();
        groups.create(0, hosts.members.clone()).unwrap();
        write(&groups, 0, "x");
        drop(closed);
    });
    groups.stop().wait().unwrap();
}

#[test]
fn host_needs_a_host_and_a_port() {
    let hosts = Hosts::new(1);
    let mut options = hosts.options(1);
    options.listen = Some(options.address.clone());
    options.address += "\r";
    let started = Groups::start(options, |_, builder| builder.start(Journal::default));
    assert!(matches!(started, Err(Error::Options(_))));
}

#[test]
fn member_needs_a_host_and_a_port() {
    let hosts = Hosts::new(1);
    let groups = hosts.start::<Journal>(hosts.options(1), 1);
    for address in ["127.0.0.1", "127.0.0.1:2\r", "127.0.0.1:2;127.0.0.1:3"] {
        let members = [hosts.members[0].clone(), (2, address.into())];
        let error = groups.create(7, members).unwrap_err();
        assert!(error.to_string().contains("host:port"), "{error}");
        assert!(matches!(groups.get(7), Err(Error::NotOpen(7))));

        let change = MemberChange::new().add_learner(2, address);
        let error = groups.get(0).unwrap().change_members(change).wait().unwrap_err();
        assert!(error.to_string().contains("host:port"), "{error}");
    }
}

#[test]
fn directory_of_another_host_or_program_is_rejected() {
    let hosts = Hosts::new(1);
    let options = hosts.options(1);
    let rejection = |options| {
        let started = Groups::start(options, |_, builder| builder.start(Journal::default));
        started.unwrap_err().to_string()
    };
    let foreign = options.dir.join("journal/monday");
    fs::create_dir_all(&foreign).unwrap();
    assert!(rejection(options.clone()).contains("a directory of its own") && foreign.exists());
    fs::remove_dir_all(&options.dir).unwrap();

    hosts.start::<Journal>(options.clone(), 1).stop().wait().unwrap();
    let error = rejection(Options::new(2, &options.address, &options.dir));
    assert!(error.ends_with("its groups belong to host 1, but this is host 2"), "{error}");
    let single = Replica::builder(1).members(hosts.members.clone()).data_dir(&options.dir);
    let error = single.start(Journal::default).unwrap_err().to_string();
    assert!(error.contains("belongs to a host with groups"), "{error}");
}

#[test]
fn groups_follow_hosts_that_have_all_moved() {
    let mut hosts = Hosts::new(2);
    let old = [1, 2].map(|id| hosts.start::<Journal>(hosts.options(id), 1));
    write(&old[0], 0, "before");
    assert!(contains(&old[1], 0, "before"));
    for groups in old {
        groups.stop().wait().unwrap();
    }
    hosts.members = vec![(1, free_address().to_string()), (2, free_address().to_string())];
    let new = [1, 2].map(|id| hosts.start::<Journal>(hosts.options(id), 0));
    new[0].open(0).unwrap().initialize(hosts.members.clone()).wait().unwrap();
    assert!(contains(&new[0], 0, "before"));
    for groups in new {
        groups.stop().wait().unwrap();
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Next(Vec<String>);

impl StateMachine for Next {
    type Command = String;
    type Response = ();

    const VERSION: u32 = 1;

    fn apply(&mut self, command: String, _: &Context) {
        self.0.push(command);
    }
}

#[test]
fn new_group_waits_for_the_version_of_the_groups_on_the_disk() {
    let hosts = Hosts::new(1);
    let old = hosts.start::<Journal>(hosts.options(1), 1);
    write(&old, 0, "old");
    old.stop().wait().unwrap();

    let gate = Arc::new(Mutex::new(()));
    let (closed, shared) = (gate.lock(), gate.clone());
    let groups = Groups::start(hosts.options(1), move |group, builder| {
        drop((group == 0).then(|| shared.lock()));
        builder.start(Next::default)
    });
    let groups = groups.unwrap();
    let new = groups.create(1, hosts.members.clone()).unwrap();
    drop(closed);
    eventually(|| new.read(|_| ()).wait());
    assert_eq!(new.status().membership.state_machine_version, 0);
    groups.stop().wait().unwrap();
}

#[test]
fn peers_that_expect_another_id_or_secret_end_the_silence_of_an_empty_host() {
    let hosts = Hosts::new(2);
    let first = hosts.start::<Journal>(hosts.options(1), 1);
    let mut second = hosts.start::<Journal>(hosts.options(2), 1);
    write(&first, 0, "before");
    let (mut mistyped, mut protected) = (hosts.options(2), hosts.options(2));
    mistyped.id = 22;
    protected.tls = Some(Tls::from_secrets(["4f1c09d2a6b87e35f0c1d94b7a2e6c58"]));
    for options in [mistyped, protected] {
        second.stop().wait().unwrap();
        fs::remove_dir_all(&options.dir).unwrap();
        second = hosts.start(options, 0);
        let mut last = Duration::ZERO;
        until("a new silence", || mem::replace(&mut last, second.silence().unwrap()) > last);
    }
    for groups in [first, second] {
        groups.stop().wait().unwrap();
    }
}

#[test]
fn stopped_host_writes_no_more_files() {
    let hosts = Hosts::new(1);
    let reserve = hosts.options(1).dir.join("reserve");
    let count = || fs::read_dir(&reserve).unwrap().count();
    let groups = hosts.start::<Journal>(hosts.options(1), 0);
    until("the first file", || count() > 0);
    groups.stop().wait().unwrap();
    assert!(reserve.join("7").exists() && count() == 8);
}
