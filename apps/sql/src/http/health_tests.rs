//! Tests that `/health` succeeds only if the replica can serve a request.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use apps_common::ReplicaOptions;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tower::ServiceExt;

use crate::address::free_address;
use crate::http::api::{Api, ApiOptions};
use crate::service::Service;
use crate::state::catalog::NewSettings;
use crate::state::command::Action;
use crate::statements::session_tests::{Database, parse};

const DEADLINE: Duration = Duration::from_secs(60);

/// Blocks the state machine until the result is dropped.
fn stall(service: &Service) -> impl Sized + use<> {
    let ((resume, resumed), (stalled, is_stalled)) = (mpsc::channel::<()>(), mpsc::channel());
    let read = service.replica.read_stale(move |_| {
        stalled.send(()).unwrap();
        resumed.recv().unwrap_err();
    });
    is_stalled.recv_timeout(DEADLINE).unwrap();
    (resume, read)
}

fn wait_until(condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < DEADLINE, "the condition was never met");
    }
}

#[test]
fn leader_with_a_stalled_state_machine_is_not_ready() {
    let database = Database::new();
    let stalled = stall(&database.service);
    assert_eq!(database.send("GET", "/health", "").0, 503);
    drop(stalled);
    wait_until(|| database.send("GET", "/health", "").0 == 200);
}

async fn serve(options: &ReplicaOptions) -> (Arc<Api>, Router, u16) {
    let api = Api::new(Service::start(options).unwrap(), ApiOptions::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, router) = (listener.local_addr().unwrap().port(), api.clone().pages());
    tokio::spawn(axum::serve(listener, router.clone()).into_future());
    (api, router, port)
}

#[test]
fn follower_is_ready_only_if_it_can_forward_requests() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let members = format!("--members=1={},2={}", free_address(), free_address());
    let start = |id: u64| {
        let data_dir = format!("--data-dir={}/{id}", dir.path().display());
        let id = format!("--id={id}");
        runtime.block_on(serve(&parse(&["--listen=", &id, &members, &data_dir])))
    };
    // Each start blocks until both replicas are running.
    let replicas = thread::scope(|scope| {
        let second = scope.spawn(|| start(2));
        [start(1), second.join().unwrap()]
    });
    let follower = || {
        let leader = || replicas[0].0.service.replica.status().leader;
        wait_until(|| replicas[0].0.service.catch_up().is_ok() && leader().is_some());
        let index = usize::from(leader() == Some(replicas[0].0.id));
        (&replicas[index], &replicas[1 - index].0.service)
    };
    let health = |router: &Router| {
        let request = Request::get("/health").body(Body::empty()).unwrap();
        let Ok(response) = runtime.block_on(router.clone().oneshot(request));
        response.status()
    };
    // The leader has not announced its port yet.
    let ((_, router, _), _) = follower();
    assert_eq!(health(router), 503);
    for (api, _, port) in &replicas {
        runtime.block_on(async { api.start_peer_tasks(*port) });
    }
    wait_until(|| replicas.iter().all(|(_, router, _)| health(router) == 200));

    // A follower that cannot apply entries, as on a full disk, still forwards requests.
    let ((api, router, _), leader) = follower();
    let _stalled = stall(&api.service);
    wait_until(|| health(router) == 200);
    // The follower cannot authorize requests for a database whose creation it has not applied.
    let create = Action::Create("new".to_owned(), NewSettings::default());
    leader.dispatch(create.into(), None).unwrap();
    assert_eq!(health(router), 503);
}
