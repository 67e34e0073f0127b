//! Settings whose effect no test of a feature observes through the builder.

use std::io::{self, ErrorKind, Read};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use littleraft::Replica;
use littleraft::config::Tls;
use littleraft::disk::{Disk, MemoryDisk};
use littleraft::error::{StartError, Unavailable};
use littleraft::status::Event;
use littleraft::transport::MemoryCluster;
use littleraft_test_support::Authority;
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::common::hosts::{Hosts, SHORT_TIMEOUT, await_voters, make_leader, propose};
use crate::common::store::{Store, total};
use crate::common::{Journal, Journals, stop, test_config, time, until, wait};

fn tls(dir: &TempDir) -> Tls {
    let authority = Authority::new(dir.path());
    let own = authority.issue("127.0.0.1");
    Tls::from_files(own.certificate, own.key, authority.certificate())
}

/// The transport's own tests check that it then rejects peers without a valid certificate.
#[test]
fn replicas_with_tls_connect_with_tls() {
    /// The content type and the major version of a TLS handshake record.
    const HANDSHAKE: [u8; 2] = [22, 3];
    let dir = TempDir::new().unwrap();
    let tls = tls(&dir);
    let hosts = Hosts::tcp();
    let listener = TcpListener::bind(hosts.address(2)).unwrap();
    let first = hosts.start(hosts.initial(1, 2).tls(tls.clone()));
    let mut start = [0; 2];
    listener.accept().unwrap().0.read_exact(&mut start).unwrap();
    assert_eq!(start, HANDSHAKE);

    drop(listener);
    let _second = hosts.start(hosts.initial(2, 2).tls(tls));
    propose(&first, "encrypted");
}

#[test]
fn settings_of_the_built_in_transport_are_rejected_with_another_one() {
    let dir = TempDir::new().unwrap();
    let builder = || {
        let builder = Replica::builder(1).members([(1, "first")]).disk(MemoryDisk::new());
        builder.cluster(MemoryCluster::new().link(1))
    };
    for (builder, name) in
        [(builder().tls(tls(&dir)), "`tls`"), (builder().listen("a:1"), "`listen`")]
    {
        let error = builder.start(Journal::default).unwrap_err();
        assert!(matches!(&error, StartError::Config(text) if text.contains(name)), "{error}");
    }
}

/// The working directory may change while the replica runs.
#[test]
fn relative_directory_is_resolved_at_startup() {
    let dir = TempDir::new_in(".").unwrap();
    let relative = Path::new(dir.path().file_name().unwrap()).join("data");
    let builder = Replica::<Store>::builder(1).members([(1, "first")]).data_dir(&relative);
    let open = |dir: &Path| Err(io::Error::other(format!("absolute: {}", dir.is_absolute())));
    let error = builder.cluster(MemoryCluster::new().link(1)).start_durable(open).unwrap_err();
    assert!(error.to_string().contains("absolute: true"), "{error}");
}

#[test]
fn handle_of_a_replica_that_fails_to_start_shows_the_error() {
    let dir = TempDir::new().unwrap();
    let builder =
        Replica::<Store>::builder(1).members([(1, "first")]).data_dir(dir.path().join("a"));
    let weak = builder.weak_replica();
    let (sender, handles) = mpsc::channel();
    let open = move |_: &Path| {
        sender.send(weak.upgrade().unwrap()).unwrap();
        Err(io::Error::other("the database is locked"))
    };
    builder.cluster(MemoryCluster::new().link(1)).start_durable(open).unwrap_err();
    let replica = handles.recv().unwrap();
    let reason = replica.status().stopped.expect("replica should have stopped");
    assert!(reason.to_string().contains("the database is locked"), "{reason}");
    assert_eq!(wait(replica.read(|_| ())), Err(Unavailable::Stopped.into()));
}

#[test]
fn replica_listens_on_each_address() {
    let hosts = Hosts::tcp();
    let addresses = [2, 3].map(|host| hosts.address(host));
    let _replica = hosts.start(hosts.initial(1, 1).listen(addresses[0]).listen(addresses[1]));
    for address in addresses {
        TcpStream::connect(address).unwrap();
    }
}

#[test]
fn ipv6_address_needs_an_ipv6_listener() {
    let hosts = Hosts::tcp();
    let members = [(1, "[::1]:1"), (2, "[::1]:2")];
    let builder = hosts.builder(1).members(members).address(members[0].1).listen("127.0.0.1:0");
    let error = builder.start(Journal::default).unwrap_err();
    assert!(error.to_string().contains("IPv6"), "{error}");
}

#[test]
fn requests_fail_after_the_configured_timeout() {
    let timeout = Duration::from_secs(7);
    let hosts = Hosts::new();
    let replica = hosts.start(hosts.idle(1).config(test_config(|config| config.timeout = timeout)));
    let (proposal, read) = (replica.propose("x".into()), replica.read(|_| ()));
    time::sleep(timeout - SHORT_TIMEOUT);
    assert!(!proposal.is_ready() && !read.is_ready());
    time::sleep(2 * SHORT_TIMEOUT);
    assert!(proposal.is_ready() && read.is_ready());
}

#[test]
fn each_observer_receives_events() {
    let (sender, stops) = mpsc::channel();
    let observer = |number| {
        let sender = sender.clone();
        move |event: &Event| {
            if matches!(event, Event::Stopped(_)) {
                sender.send(number).unwrap();
            }
        }
    };
    let mut cluster =
        Journals::with(1, |builder| builder.observer(observer(1)).observer(observer(2)));
    cluster.kill(1);
    assert_eq!(Vec::from_iter(stops.try_iter()), [1, 2]);
}

#[test]
fn default_data_directory_is_named_after_the_replica() {
    let cluster = Journals::new(2);
    for (disk, path) in cluster.disks.iter().zip(["little-raft-1", "little-raft-2"]) {
        disk.open(&Path::new(path).join("manifest")).unwrap();
    }
}

fn largest_segment(disk: &MemoryDisk, dir: &Path) -> u64 {
    let names = disk.list(dir).unwrap().into_iter().filter(|name| name.ends_with(".wal"));
    names.map(|name| disk.open(&dir.join(name)).unwrap().length().unwrap()).max().unwrap()
}

#[test]
fn segments_have_the_configured_size() {
    let config = test_config(|config| config.segment_bytes = Some(8 << 10));
    let cluster = Journals::with(1, |builder| builder.data_dir("/data").config(config.clone()));
    assert_eq!(largest_segment(&cluster.disks[0], "/data".as_ref()), 8 << 10);
}

/// The witness must store the commands while a full replica is down.
#[test]
fn witness_has_small_segments_by_default() {
    let hosts = Hosts::new();
    let config = test_config(|config| config.witnesses = vec![3.into()]);
    let [first, second] = [1, 2].map(|id| hosts.start(hosts.initial(id, 3).config(config.clone())));
    let disk = MemoryDisk::new();
    let _witness = hosts.start_witness(hosts.initial(3, 3).config(config).disk(disk.clone()));
    make_leader(&first);
    stop([second]);
    for _ in 0..20 {
        wait(first.propose(vec![b'x'; 256 << 10].into())).unwrap();
    }
    assert_eq!(largest_segment(&disk, &hosts.data(3)), 4 << 20);
}

#[test]
fn repair_hook_runs_before_the_state_is_moved_and_cannot_wait_for_a_request() {
    let hosts = Hosts::new();
    let calls = Arc::new(Mutex::new(Vec::new()));
    let builder = hosts.initial::<Store>(3, 3);
    let (log, weak, state) = (calls.clone(), builder.weak_replica(), hosts.state(3));
    let builder = builder.before_repair(move || {
        let read = weak.upgrade().unwrap().read_stale(|_| ());
        let result = read.is_ready().then(|| read.wait().map(drop));
        log.lock().push((state.join("record").exists(), result));
    });
    let [first, _second] = [1, 2].map(|id| hosts.start_store(hosts.initial(id, 3)));
    let third = hosts.start_store(builder);
    assert_eq!(wait(first.propose(100)), Ok(100));
    assert_eq!(total(&third), 100);

    third.report_corruption(|_| Err(ErrorKind::InvalidData.into()));
    until("the repair has started", || third.status().repair.is_some());
    await_voters(&third);
    assert_eq!(*calls.lock(), [(true, Some(Err(Unavailable::Repairing.into())))]);
}
