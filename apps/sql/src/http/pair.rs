//! A two-replica cluster for tests.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use axum::Router;
use littleraft::config::Timing;
use littleraft_test_support::{eventually, free_address};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::http::api::{Api, ApiOptions};
use crate::service::Service;
use crate::statements::session_tests::parse;

pub struct Member {
    pub api: Arc<Api>,
    pub router: Router,
}

/// Two replicas that have not announced their client ports yet.
pub struct Pair {
    pub members: [Member; 2],
    pub runtime: Runtime,
    _dir: TempDir,
}

impl Pair {
    pub fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let runtime = Runtime::new().unwrap();
        let members = format!("--members=1={},2={}", free_address(), free_address());
        let start = |id: u64| {
            let data_dir = format!("--data-dir={}/{id}", dir.path().display());
            let options = parse(&["--listen=", &format!("--id={id}"), &members, &data_dir]);
            runtime.block_on(async {
                let api = Api::new(Service::start(&options).unwrap(), ApiOptions::default());
                let router = Arc::clone(&api).pages();
                Member { api, router }
            })
        };
        // Each start blocks until both replicas are running.
        let members = thread::scope(|scope| {
            let second = scope.spawn(|| start(2));
            [start(1), second.join().unwrap()]
        });
        let pair = Self {
            members,
            runtime,
            _dir: dir,
        };
        // A busy host must not cause elections.
        pair.set_election_timeout(Duration::from_secs(30));
        pair
    }

    pub fn set_election_timeout(&self, election: Duration) {
        let timing = Timing {
            election,
            ..Timing::default()
        };
        for Member { api, .. } in &self.members {
            let set_timing = || api.service.replica.set_timing(timing).wait();
            eventually(|| set_timing().map_err(|error| error.to_string()));
        }
    }

    /// Waits until both replicas have caught up and route their requests to the current leader.
    /// Returns the leader and the follower.
    pub fn roles(&self) -> (&Member, &Member) {
        let [first, second] = &self.members;
        eventually(|| {
            for Member { api, .. } in &self.members {
                api.service.catch_up().map_err(|error| error.to_string())?;
            }
            let status = first.api.service.replica.status();
            let leader = status.leader.ok_or("no leader is known")?;
            let is_current = |member: &Member| {
                *member.api.service.leadership.borrow() == Some((status.term, leader))
            };
            if !self.members.iter().all(is_current) {
                Err("the replicas disagree about the leader".to_owned())
            } else if leader == first.api.id {
                Ok((first, second))
            } else {
                Ok((second, first))
            }
        })
    }
}
