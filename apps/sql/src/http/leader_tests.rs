//! Tests of requests that get no response from the leader.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use littleraft::membership::MemberChange;
use littleraft_test_support::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tower::ServiceExt;

use crate::fixtures::{Member, Pair, pipeline_body};
use crate::http::leader::SURVIVAL_TIMEOUT;
use crate::state::catalog::DEFAULT;
use crate::statements::replacement::was_applied;

const DEADLINE: Duration = Duration::from_secs(120);
const OK: &str = r#""type":"ok""#;

/// Two replicas that forward their requests to the test instead of each other.
struct Intercepted {
    client_port: TcpListener,
    pair: Pair,
}

/// A request that a follower has forwarded.
struct Forwarded {
    connection: TcpStream,
    /// The body of the follower's response.
    response: JoinHandle<String>,
}

impl Intercepted {
    fn start() -> Self {
        let pair = Pair::start();
        let client_port = pair.runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            for Member { api, .. } in &pair.members {
                api.start_peer_tasks(listener.local_addr().unwrap().port());
            }
            listener
        });
        Self { client_port, pair }
    }

    fn run<T>(&self, test: impl Future<Output = T>) -> T {
        let result = (self.pair.runtime).block_on(async { timeout(DEADLINE, test).await });
        result.expect("request should not hang")
    }

    /// Repeats a request until `follower` forwards it, which requires the leader's port.
    async fn forward(&self, follower: &Member, method: &str, path: &str) -> Forwarded {
        loop {
            let request = Request::builder().method(method).uri(path);
            let request = request.body(pipeline_body(&["SELECT 1"])).unwrap();
            let response = follower.router.clone().oneshot(request);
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
                    connection,
                    response,
                };
            }
        }
    }
}

/// Makes a follower the leader after it has forwarded a statement, and checks its response. The
/// callbacks play the former leader's part before and after the leadership transfer.
fn check_failover(
    before: impl AsyncFn(&mut TcpStream, &Member),
    after: impl AsyncFn(&mut TcpStream),
    expected: &str,
) {
    eventually(|| {
        let cluster = Intercepted::start();
        let (leader, follower) = cluster.pair.roles();
        cluster.run(async {
            let mut request = cluster.forward(follower, "POST", "/v2/pipeline").await;
            let started_at = Instant::now();
            before(&mut request.connection, follower).await;
            let replica = &leader.service.replica;
            let successor = Some(follower.api.id);
            while replica.transfer_leadership(successor).await.is_err() {}
            after(&mut request.connection).await;
            let response = request.response.await.unwrap();
            if response.contains(expected) {
                return Ok(());
            }
            // If a busy host has delayed the steps above, one of the follower's timeouts may have
            // expired. It must then report an error, and the attempt is inconclusive.
            let is_late = started_at.elapsed() >= SURVIVAL_TIMEOUT;
            assert!(is_late && !response.contains(OK), "{response}");
            Err(response)
        })
    });
}

#[test]
fn statement_is_not_repeated_after_a_crash() {
    let crash = async |connection: &mut TcpStream, _: &Member| {
        connection.shutdown().await.unwrap();
        // The follower closes its end once it has detected the failure.
        drop(connection.read_to_end(&mut Vec::new()).await);
    };
    check_failover(crash, async |_| {}, "LEADER_FAILED");
}

/// A process that exhausts its memory stalls before it is killed.
#[test]
fn statement_is_not_repeated_after_a_stall() {
    check_failover(async |_, _| {}, async |_| {}, "LEADER_FAILED");
}

#[test]
fn statement_is_repeated_after_a_leadership_transfer() {
    let respond = async |connection: &mut TcpStream| {
        let unknown = b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n";
        // This fails if the follower has stopped waiting.
        drop(connection.write_all(unknown).await);
    };
    check_failover(async |_, _| {}, respond, OK);
}

#[test]
fn statement_is_repeated_after_an_announced_shutdown() {
    let announce = async |_: &mut TcpStream, follower: &Member| {
        let status = follower.service.replica.status();
        let path = format!("/replica/{}/stopping/{}", status.cluster_id, status.term);
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = follower.router.clone().oneshot(request).await.unwrap();
        assert!(response.status().is_success());
    };
    let close = async |connection: &mut TcpStream, follower: &Member| {
        announce(connection, follower).await;
        connection.shutdown().await.unwrap();
    };
    check_failover(close, async |_| {}, OK);
    // The statement is still running.
    check_failover(announce, async |_| {}, OK);
}

#[test]
fn forwarded_requests_fail_on_a_partitioned_follower() {
    let cluster = Intercepted::start();
    // A sole voter never steps down, and does not transfer leadership when it stops.
    let (leader, follower) = eventually(|| {
        let replica = &cluster.pair.members[0].service.replica;
        let demoted = replica.change_members(MemberChange::new().demote(2)).wait();
        demoted.map_err(|error| error.to_string())?;
        let (leader, follower) = cluster.pair.roles();
        let roles = (leader.api.id == replica.id()).then_some((leader, follower));
        roles.ok_or_else(|| "the learner is still the leader".to_owned())
    });
    // The follower detects its isolation after several election timeouts.
    cluster.pair.set_election_timeout(Duration::from_secs(1));
    cluster.run(async {
        let statement = cluster.forward(follower, "POST", "/v2/pipeline").await;
        let upload = cluster.forward(follower, "PUT", "/file").await;
        // The connections stay open, as they do in a partition.
        leader.service.replica.stop().await.unwrap();
        for response in [statement.response, upload.response] {
            let response = response.await.unwrap();
            assert!(response.contains("OUTCOME_UNKNOWN"), "{response}");
        }
    });
}

#[test]
fn import_stops_waiting_for_its_outcome_without_a_quorum() {
    let pair = Pair::start();
    // If the follower becomes the leader, it steps down only after an election timeout.
    pair.set_election_timeout(Duration::from_secs(1));
    let (leader, follower) = pair.roles();
    let service = Arc::clone(&follower.service);
    let (database, _) = service.find(DEFAULT).unwrap();
    leader.service.replica.stop().wait().unwrap();
    let (sender, result) = mpsc::channel();
    thread::spawn(move || sender.send(was_applied(&service, &database, 0)));
    assert_eq!(result.recv_timeout(DEADLINE), Ok(false));
}
