//! Tests of requests that get no response from the leader.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tower::ServiceExt;

use crate::address::free_address;
use crate::http::api::{Api, ApiOptions};
use crate::service::Service;
use crate::state::catalog::DEFAULT;
use crate::statements::replacement::was_applied;
use crate::statements::session_tests::{parse, pipeline};

const DEADLINE: Duration = Duration::from_secs(60);

/// Two replicas that forward their requests to the test instead of each other.
struct Pair {
    replicas: [(Arc<Api>, Router); 2],
    client_port: TcpListener,
    runtime: Runtime,
    _dir: TempDir,
}

/// A request that a follower has forwarded.
struct Forwarded {
    leader: Arc<Service>,
    connection: TcpStream,
    /// The body of the follower's response.
    response: JoinHandle<String>,
}

impl Pair {
    fn new() -> Self {
        let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
        let client_port = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let members = format!("--members=1={},2={}", free_address(), free_address());
        let start = |id: u64| {
            let data_dir = format!("--data-dir={}/{id}", dir.path().display());
            let options = parse(&["--listen=", &format!("--id={id}"), &members, &data_dir]);
            runtime.block_on(async {
                let api = Api::new(Service::start(&options).unwrap(), ApiOptions::default());
                api.start_peer_tasks(client_port.local_addr().unwrap().port());
                (Arc::clone(&api), api.pages())
            })
        };
        // Each start blocks until both replicas are running.
        let replicas = thread::scope(|scope| {
            let second = scope.spawn(|| start(2));
            [start(1), second.join().unwrap()]
        });
        Self {
            replicas,
            client_port,
            runtime,
            _dir: dir,
        }
    }

    fn run(&self, test: impl Future<Output = ()>) {
        let result = self
            .runtime
            .block_on(async { timeout(DEADLINE, test).await });
        result.expect("request should not hang");
    }

    /// Sends a request to each replica in turn, until one of them forwards it.
    async fn forward(&self, method: &str, path: &str) -> Forwarded {
        let mut index = 0;
        loop {
            index = 1 - index;
            let request = Request::builder().method(method).uri(path);
            let request = request.body(pipeline(&["SELECT 1"])).unwrap();
            let response = self.replicas[index].1.clone().oneshot(request);
            let mut response = tokio::spawn(async {
                let body = to_bytes(response.await.unwrap().into_body(), usize::MAX).await;
                String::from_utf8(body.unwrap().into()).unwrap()
            });
            let mut connection = tokio::select! {
                accepted = self.client_port.accept() => accepted.unwrap().0,
                _ = &mut response => continue,
            };
            if connection.read_u8().await.is_ok() {
                return Forwarded {
                    leader: Arc::clone(&self.replicas[1 - index].0.service),
                    connection,
                    response,
                };
            }
        }
    }
}

impl Forwarded {
    /// Transfers leadership to the follower, and returns its response.
    async fn fail_over(self) -> String {
        self.transfer_leadership().await;
        self.response.await.unwrap()
    }

    async fn transfer_leadership(&self) {
        while !self.response.is_finished() {
            if self.leader.replica.transfer_leadership(None).await.is_ok() {
                break;
            }
        }
    }
}

#[test]
fn statement_is_not_repeated_after_a_crash() {
    let pair = Pair::new();
    pair.run(async {
        let mut request = pair.forward("POST", "/v2/pipeline").await;
        request.connection.shutdown().await.unwrap();
        // The follower closes its end once it has detected the failure.
        drop(request.connection.read_to_end(&mut Vec::new()).await);
        let response = request.fail_over().await;
        assert!(response.contains("LEADER_FAILED"), "{response}");
    });
}

/// A process that exhausts its memory stalls before it is killed.
#[test]
fn statement_is_not_repeated_after_a_stall() {
    let pair = Pair::new();
    pair.run(async {
        let response = pair.forward("POST", "/v2/pipeline").await.fail_over().await;
        assert!(response.contains("LEADER_FAILED"), "{response}");
    });
}

#[test]
fn statement_is_repeated_after_a_leadership_transfer() {
    let pair = Pair::new();
    pair.run(async {
        let mut request = pair.forward("POST", "/v2/pipeline").await;
        request.transfer_leadership().await;
        let unknown = b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n";
        request.connection.write_all(unknown).await.unwrap();
        let response = request.response.await.unwrap();
        assert!(response.contains(r#""type":"ok""#), "{response}");
    });
}

#[test]
fn forwarded_requests_fail_on_a_partitioned_follower() {
    let pair = Pair::new();
    pair.run(async {
        let statement = pair.forward("POST", "/v2/pipeline").await;
        let upload = pair.forward("PUT", "/file").await;
        // The connections stay open, as they do in a partition.
        upload.leader.replica.stop().await.unwrap();
        for response in [statement.response, upload.response] {
            let response = response.await.unwrap();
            assert!(response.contains("OUTCOME_UNKNOWN"), "{response}");
        }
    });
}

#[test]
fn import_stops_waiting_for_its_outcome_without_a_quorum() {
    let pair = Pair::new();
    let [stopped, service] = [0, 1].map(|index| Arc::clone(&pair.replicas[index].0.service));
    while service.catch_up().is_err() {}
    let (database, _) = service.find(DEFAULT).unwrap();
    stopped.replica.stop().wait().unwrap();
    let (sender, result) = mpsc::channel();
    thread::spawn(move || sender.send(was_applied(&service, &database, 0)));
    assert_eq!(result.recv_timeout(DEADLINE), Ok(false));
}
