use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fmt, io};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use littleraft::config::{Config, Timing};
use littleraft::disk::{Disk, DiskFile, MemoryDisk};
use littleraft::membership::ReplicaId;
use littleraft::status::{Campaign, Event};
use littleraft::transport::{Inbox, Message};
use littleraft::{Cluster, Context, Replica, StateMachine};
use littleraft_test_support::{free_address, seeds, until_some};
use littleraft_testing::{App, Test};
use redb::BackendError;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::runtime::{self, Handle, Runtime};
use tokio::time::sleep;

use crate::store::Store;
use crate::transport::{self, Http};

/// The timeout for every expected event. It only detects hangs.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: &Context) {
        self.0 += 1;
    }
}

/// Returns three members with unused loopback addresses.
fn members() -> [(u64, String); 3] {
    [1, 2, 3].map(|id| (id, free_address().to_string()))
}

/// The transport together with the application's HTTP server, which outlives it.
struct Service {
    http: Http,
    listener: Option<TcpListener>,
    runtime: Handle,
}

/// Returns a transport, and the runtime that stands for its process.
fn service(address: &str) -> (Service, Runtime) {
    let mut builder = runtime::Builder::new_multi_thread();
    let process = builder.worker_threads(1).enable_all().build().unwrap();
    let service = Service {
        http: Http::default(),
        listener: Some(process.block_on(TcpListener::bind(address)).unwrap()),
        runtime: process.handle().clone(),
    };
    (service, process)
}

impl Cluster for Service {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let _entered = self.runtime.enter();
        let listener = self.listener.take();
        let routes = transport::routes(inbox.clone());
        tokio::spawn(axum::serve(listener.unwrap(), routes).into_future());
        self.http.start(inbox)
    }

    fn send(&self, address: &str, message: Message) {
        self.http.send(address, message);
    }

    fn max_message_bytes(&self) -> usize {
        self.http.max_message_bytes()
    }
}

/// A file on the simulated disk, as the storage of redb.
struct Backend(Arc<dyn DiskFile>);

impl redb::StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.length()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let is_complete = self.0.read_at(out, offset)? == out.len();
        is_complete.then_some(()).ok_or(BackendError::Io(io::ErrorKind::UnexpectedEof.into()))
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.reserve(len)?) // The file never shrinks.
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write_at(data, offset)?)
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Backend")
    }
}

fn open_on(disk: &dyn Disk) -> io::Result<Store> {
    let path = "/state/store.redb".as_ref();
    let file = disk.open(path).or_else(|_| disk.create(path))?;
    disk.sync_dir("/state".as_ref())?;
    let database = redb::Builder::new().create_with_backend(Backend(file));
    Store::load(database.map_err(io::Error::other)?)
}

fn values(store: &Store) -> Vec<Option<String>> {
    let view = store.view().unwrap();
    (0..60).map(|number| view.get(&number.to_string()).unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn acknowledged_writes_survive_random_faults() {
    let app = App::with(|builder, disk| {
        // By default, a test syncs after each commit, so that a power cut would lose none.
        let mut config = Config::default();
        config.retained_entries = Some(10);
        builder.config(config).start_any(move || open_on(&*disk).unwrap())
    });
    let test = Test::new(app.compare(values)).seeds(seeds(3));
    test.run(async |cluster| {
        cluster.inject_faults();
        let mut acknowledged = Vec::new();
        for number in 0..60 {
            let key = Path(number.to_string());
            let put = crate::put_key(State(cluster.any().await), key, format!("value {number}"));
            if put.await.is_ok() {
                acknowledged.push(number);
            }
            sleep(Duration::from_millis(cluster.random(800))).await;
        }
        let values = cluster.assert_agreement(values).await;
        assert!(!acknowledged.is_empty());
        for number in acknowledged {
            assert_eq!(values[number], Some(format!("value {number}")));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn oversized_value_is_not_worth_a_retry() {
    let test = Test::new(App::with(|builder, _| builder.start_durable(Store::open)));
    test.run(async |cluster| {
        let put = crate::put_key(State(cluster.replica(1)), Path("a".into()), "x".repeat(17 << 20));
        assert_eq!(put.await.unwrap_err().0, StatusCode::PAYLOAD_TOO_LARGE);
    })
    .await;
}

#[test]
fn transport_passes_the_conformance_check() {
    let members = members();
    let addresses = members.each_ref().map(|(_, address)| address.as_str());
    let mut processes = BTreeMap::new();
    let connect = |id: ReplicaId| {
        drop(processes.remove(&id));
        let (service, process) = service(addresses[id.0 as usize - 1]);
        processes.insert(id, process);
        service
    };
    littleraft_testing::cluster(addresses, connect).unwrap();
}

#[test]
fn transport_reports_crashed_and_unreachable_peers() {
    let members = members();
    let (services, mut processes): (Vec<_>, Vec<_>) =
        members.iter().map(|(_, address)| service(address)).unzip();
    let (sender, crashes) = mpsc::channel();
    let start = |(id, service): (u64, Service)| {
        let sender = sender.clone();
        let mut config = Config::default();
        config.timeout = TIMEOUT;
        let builder = Replica::builder(id)
            .members(members.clone())
            .disk(MemoryDisk::new())
            .cluster(service)
            .config(config)
            .observer(move |event| {
                if let Event::ElectionStarted { cause: Campaign::Crash(leader), .. } = event {
                    let _ = sender.send(*leader);
                }
            });
        builder.start(Counter::default).unwrap()
    };
    let replicas: Vec<_> = (1..).zip(services).map(start).collect();
    // With this election timeout, only a crash report starts an election.
    let timing = Timing { election: 2 * TIMEOUT, ..Timing::default() };
    replicas[0].set_timing(timing).wait().unwrap();
    for replica in &replicas {
        replica.read(|_| ()).wait().unwrap();
    }

    let leader = replicas[0].status().leader.unwrap();
    drop(processes.remove(leader.0 as usize - 1));
    assert_eq!(crashes.recv_timeout(TIMEOUT), Ok(leader));
    let survivor = &replicas[leader.0 as usize % 3];
    until_some("the report of an unreachable peer", || {
        survivor.status().disconnected.get(&leader).cloned()
    });
}

#[test]
fn digest_depends_only_on_the_contents() {
    let digest = |pairs: &[(&str, &str)]| {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::open(dir.path()).unwrap();
        pairs.iter().for_each(|(key, value)| store.put_locally(key, value).unwrap());
        let maintained = littleraft::raw::RawStateMachine::digest(&store).unwrap();
        drop(store);
        let reopened = Store::open(dir.path()).unwrap();
        assert_eq!(littleraft::raw::RawStateMachine::digest(&reopened), Some(maintained));
        maintained
    };
    let expected = digest(&[("a", "1"), ("b", "2")]);
    assert_eq!(digest(&[("b", "0"), ("a", "1"), ("b", "2")]), expected);
    assert_ne!(digest(&[("a", "2"), ("b", "1")]), expected);
}
