use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc;
use std::time::Duration;

use axum::extract::{Path, State};
use littleraft::config::{Config, Timing};
use littleraft::disk::MemoryDisk;
use littleraft::membership::ReplicaId;
use littleraft::status::{Campaign, Event, RaftEvent};
use littleraft::transport::{Cluster, Inbox, Message};
use littleraft::{Context, Replica, StateMachine};
use littleraft_test_support::{free_address, until_some};
use littleraft_testing::{App, Test};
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

    fn send(&self, address: &str, message: Box<Message>) {
        self.http.send(address, message);
    }

    fn max_message_bytes(&self) -> usize {
        self.http.max_message_bytes()
    }
}

#[tokio::test(start_paused = true)]
async fn acknowledged_writes_survive_random_faults() {
    let app = App::with(|builder, _| builder.start_durable(Store::open));
    let test = Test::new(app).seeds(1..=3);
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
        let values = cluster.assert_agreement(|store| {
            let view = store.view().unwrap();
            let values = (0..60).map(|number| view.get(&number.to_string()).unwrap());
            values.collect::<Vec<_>>()
        });
        let values = values.await;
        assert!(!acknowledged.is_empty());
        for number in acknowledged {
            assert_eq!(values[number], Some(format!("value {number}")));
        }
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
                if let Event::Raft(RaftEvent::ElectionStarted(Campaign::Crash(leader))) = event {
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
