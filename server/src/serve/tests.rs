use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use clap::Parser;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId};
use littleraft_admin::offline::{Restoration, restore_cluster};
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest};
use littleraft_test_support::until;

use super::*;
use crate::command::command::Kind;
use crate::store::tests::corruption::{self, File};
use crate::store::{Rejection, StoreError, encode};

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: ServeArgs,
}

/// Returns the configuration of a sole member.
fn sole_member(data_dir: &std::path::Path) -> Config {
    let port = TcpListener::bind(("127.0.0.1", 0)).and_then(|free| free.local_addr());
    let url = format!("http://{}", port.expect("a loopback port should be available"));
    let data_dir = data_dir.display().to_string();
    let flags = [
        ["--data-dir", &data_dir],
        ["--listen-peer-urls", &url],
        ["--initial-advertise-peer-urls", &url],
    ];
    let line = ["serve"].into_iter().chain(flags.into_iter().flatten());
    Config::new(&Line::parse_from(line).args).expect("flags should be valid")
}

/// Returns a store containing a key, at the given position.
fn store_with_key(file: &File, key: &Bytes, (before, library): (LogId, LibraryState)) -> Store {
    let mut store = corruption::open(file).unwrap();
    let put = encode(Kind::Put(PutRequest { key: key.clone(), ..PutRequest::default() }));
    store.execute(before, 0, &put).unwrap();
    store.commit(before, &library).unwrap();
    store.flush().unwrap();
    store
}

#[test]
fn corruption_found_by_a_read_stops_the_server() {
    let dir = tempfile::tempdir().expect("temp dir should be writable");
    let data_dir = dir.path().join("data");
    let mut config = sole_member(&data_dir);
    config.client_ports.clear();
    let key = Bytes::from_static(b"key");
    let file = File::default();
    let restoration = Restoration::new(config.id, [(config.id, &config.peer_address)], "backup");
    restore_cluster(&data_dir, &restoration).unwrap();
    let store = store_with_key(&file, &key, restoration.machine_at());
    let reader = store.reader();
    let (_stop, stopping) = watch::channel(false);
    let (sender, result) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut store = Some(store);
        let open = move || Ok(store.take().expect("store should be opened only once"));
        sender.send(full_member::serve(&config, &Monitoring::new(&config), open, &stopping))
    });

    // After this write, only a read can reveal the corruption.
    until("the member's attributes", || {
        let early = result.try_recv();
        assert!(early.is_err(), "{early:?}");
        !reader.attributes().is_empty()
    });
    let request = RangeRequest { key, ..RangeRequest::default() };
    assert_eq!(reader.range(&request).unwrap().0.count, 1);
    file.corrupt();
    assert_eq!(reader.range(&request).unwrap_err(), Rejection::Corrupt);
    let result = result.recv_timeout(Duration::from_secs(30));
    let error = result.expect("server should stop").unwrap_err();
    let is_corrupt = matches!(error, ServeError::Store(StoreError::Corrupt { .. }));
    assert!(is_corrupt, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn scrub_finds_corruption_in_unread_data() {
    let file = File::default();
    let store = store_with_key(&file, &Bytes::from_static(b"key"), Default::default());
    let reader = store.reader();
    assert_eq!(reader.scrub(Default::default(), 1 << 20).unwrap(), None);
    file.corrupt();
    // The repair is postponed once, and the store must stay usable in the meantime.
    let usable = reader.clone();
    let checks = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&checks);
    let can_repair =
        move || usable.failure().is_none() && counted.fetch_add(1, Ordering::SeqCst) > 0;
    let pass = scrub::run(reader.clone(), Duration::from_millis(1), can_repair);
    let result = tokio::time::timeout(Duration::from_secs(30), pass).await;
    result.expect("scrub should stop at the corruption");
    assert!(matches!(reader.failure(), Some(StoreError::Corrupt { .. })));
    assert_eq!(checks.load(Ordering::SeqCst), 2);
}

#[test]
fn moved_member_does_not_join_under_another_id() {
    let takes_another_id = |flags: &[&str]| {
        let common = ["serve", "--join", "http://127.0.0.1:1"];
        let config = Config::new(&Line::parse_from([&common, flags].concat()).args);
        let config = config.expect("flags should be valid");
        let listed = littleraft::error::JoinErrorKind::OtherAddress("127.0.0.1:2".into());
        joining::corrected(&config, &listed).is_some_and(|next| next.id != config.id)
    };
    assert!(takes_another_id(&[]));
    assert!(!takes_another_id(&["--advertise-peer-url", "http://127.0.0.1:3"]));
}
