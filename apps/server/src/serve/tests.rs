use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use clap::Parser;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId};
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest};

use super::*;
use crate::command::command::Kind;
use crate::store::tests::corruption::{self, File};
use crate::store::{Rejection, StoreError, encode};

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: ServeArgs,
}

/// Returns the configuration of one member of a two-member cluster. The other member is down, so no
/// entry is committed and no write can reveal corruption in the store.
fn one_of_two(data_dir: &std::path::Path) -> Config {
    let port = TcpListener::bind(("127.0.0.1", 0)).and_then(|free| free.local_addr());
    let url = format!(
        "http://{}",
        port.expect("a loopback port should be available")
    );
    let data_dir = data_dir.display().to_string();
    let both = format!("default={url},other=http://127.0.0.1:9");
    let flags = [
        ["--data-dir", &data_dir],
        ["--initial-cluster", &both],
        ["--listen-peer-urls", &url],
        ["--initial-advertise-peer-urls", &url],
    ];
    let line = ["serve"].into_iter().chain(flags.into_iter().flatten());
    Config::new(&Line::parse_from(line).args).expect("flags should be valid")
}

/// Returns a store containing a key that predates the log.
fn with_a_key(file: &File, key: &Bytes) -> Store {
    let mut store = corruption::open(file).unwrap();
    let put = encode(Kind::Put(PutRequest {
        key: key.clone(),
        ..PutRequest::default()
    }));
    let before = LogId::default();
    store.execute(before, 0, &put).unwrap();
    store.commit(before, &LibraryState::default()).unwrap();
    store.flush().unwrap();
    store
}

#[test]
fn corruption_found_by_a_read_stops_the_server() {
    let data_dir = format!("little-raft-serve-{}", std::process::id());
    let data_dir = std::env::temp_dir().join(data_dir);
    let mut config = one_of_two(&data_dir);
    config.client_ports.clear();
    let key = Bytes::from_static(b"key");
    let file = File::default();
    let store = with_a_key(&file, &key);
    let reader = store.reader();
    let (_stop, stopping) = watch::channel(false);
    let (sender, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut store = Some(store);
        let open = move || Ok(store.take().expect("store should be opened only once"));
        sender.send(full_member::serve(
            &config,
            &Monitoring::new(&config),
            open,
            &mut IdWatcher::default(),
            &stopping,
        ))
    });

    let request = RangeRequest {
        key,
        ..RangeRequest::default()
    };
    assert_eq!(reader.range(&request).unwrap().0.count, 1);
    file.rot();
    assert_eq!(reader.range(&request).unwrap_err(), Rejection::Corrupt);
    let ended = ended.recv_timeout(Duration::from_secs(30));
    let error = ended.expect("server should stop").unwrap_err();
    let is_damage = matches!(error, ServeError::Store(StoreError::Corrupt { .. }));
    assert!(is_damage, "{error}");
    drop(std::fs::remove_dir_all(data_dir));
}

#[tokio::test(flavor = "multi_thread")]
async fn scrub_finds_corruption_in_unread_data() {
    let file = File::default();
    let store = with_a_key(&file, &Bytes::from_static(b"key"));
    let reader = store.reader();
    assert_eq!(reader.scrub(Default::default(), 1 << 20).unwrap(), None);
    file.rot();
    // The repair is postponed once, and the store must stay usable in the meantime.
    let (usable, checks) = (reader.clone(), Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&checks);
    let is_dispensable =
        move || usable.failure().is_none() && counted.fetch_add(1, Ordering::SeqCst) > 0;
    let pass = scrub::run(reader.clone(), Duration::from_millis(1), is_dispensable);
    let ended = tokio::time::timeout(Duration::from_secs(30), pass).await;
    ended.expect("scrub should stop at the corruption");
    assert!(matches!(reader.failure(), Some(StoreError::Corrupt { .. })));
    assert_eq!(checks.load(Ordering::SeqCst), 2);
}
