//! Tests that `/health` succeeds only if the replica can serve a request.

use std::sync::mpsc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use littleraft_test_support::until;
use tokio::net::TcpListener;
use tower::ServiceExt;

use crate::fixtures::{Member, Pair, TestDatabase};
use crate::service::Service;
use crate::state::catalog::NewSettings;
use crate::state::command::Action;

const DEADLINE: Duration = Duration::from_secs(60);

/// Blocks the state machine until the result is dropped.
fn stall(service: &Service) -> impl Sized + use<> {
    let (resume, resumed) = mpsc::channel::<()>();
    let (stalled, is_stalled) = mpsc::channel();
    let read = service.replica.read_stale(move |_| {
        stalled.send(()).unwrap();
        resumed.recv().unwrap_err();
    });
    is_stalled.recv_timeout(DEADLINE).unwrap();
    (resume, read)
}

#[test]
fn leader_with_a_stalled_state_machine_is_not_ready() {
    let database = TestDatabase::new();
    let stalled = stall(&database.service);
    assert_eq!(database.send("GET", "/health", "").0, 503);
    drop(stalled);
    until("the leader is ready", || {
        database.send("GET", "/health", "").0 == 200
    });
}

#[test]
fn follower_is_ready_only_if_it_can_forward_requests() {
    let pair = Pair::start();
    let (leader, follower) = pair.roles();
    let health = |member: &Member| {
        let request = Request::get("/health").body(Body::empty()).unwrap();
        let Ok(response) = (pair.runtime).block_on(member.router.clone().oneshot(request));
        response.status()
    };
    // The leader has not announced its port yet.
    assert_eq!(health(follower), 503);
    pair.runtime.block_on(async {
        for Member { api, router, .. } in &pair.members {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            api.start_peer_tasks(listener.local_addr().unwrap().port());
            tokio::spawn(axum::serve(listener, router.clone()).into_future());
        }
    });
    until("both replicas are ready", || {
        pair.members.iter().all(|member| health(member) == 200)
    });

    // A follower that cannot apply entries, as on a full disk, still forwards requests.
    let _stalled = stall(&follower.service);
    until("the follower is ready", || health(follower) == 200);
    // The follower cannot authorize requests for a database whose creation it has not applied.
    let create = Action::Create("new".to_owned(), NewSettings::default());
    leader.service.dispatch(create.into(), None).unwrap();
    assert_eq!(health(follower), 503);
}
