//! Five hosts that run either of two releases.

use std::cell::Cell;
use std::time::Duration;

use littleraft::{Context, StateMachine};
use littleraft_admin::internal::until_ready;
use littleraft_testing::{App, TestCluster};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::common::SECOND;

pub const HOSTS: [u64; 5] = [1, 2, 3, 4, 5];
/// A paused host does not even report a timeout.
pub const ATTEMPT: Duration = Duration::from_secs(8);
/// The command that needs the second release.
pub const NEW: &str = "new";

/// The distinct commands, in order, so that a retry has no effect.
#[derive(Default, Serialize, Deserialize)]
pub struct Release<const VERSION: u32>(pub Vec<String>);

impl<const VERSION: u32> StateMachine for Release<VERSION> {
    type Command = String;
    type Response = ();

    const VERSION: u32 = VERSION;

    fn required_version(command: &String) -> u32 {
        (command == NEW).into()
    }

    fn apply(&mut self, command: String, _: &Context) {
        if !self.0.contains(&command) {
            self.0.push(command);
        }
    }
}

pub fn app<const VERSION: u32>() -> App<Release<VERSION>> {
    App::groups(1, |_, builder, _| builder.start(Release::default))
}

/// Evaluates an expression with the `Groups` of a host, whose type depends on its release.
macro_rules! on_host {
    ($fleet:expr, $id:expr, |$groups:ident| $body:expr) => {
        if $fleet.is_upgraded($id) {
            let $groups = $fleet.cluster.view::<$crate::churn::fleet::Release<1>>().groups($id);
            $body
        } else {
            let $groups = $fleet.cluster.groups($id);
            $body
        }
    };
}

/// Repeats an operation on one of the hosts until it returns a value, as an application would.
macro_rules! retry {
    ($fleet:expr, $hosts:expr, |$groups:ident| $body:expr) => {
        loop {
            $fleet.sleep_up_to(1).await;
            let id = $fleet.pick(&$hosts);
            if $fleet.cluster.is_up(id)
                && let Ok(Some(value)) = on_host!($fleet, id, |$groups| {
                    tokio::time::timeout($crate::churn::fleet::ATTEMPT, async { $body }).await
                })
            {
                break value;
            }
        }
    };
}

pub(crate) use {on_host, retry};

pub struct Fleet {
    pub cluster: TestCluster<Release<0>>,
    is_upgraded: [Cell<bool>; HOSTS.len()],
}

impl Fleet {
    pub fn new(cluster: TestCluster<Release<0>>) -> Self {
        Self { cluster, is_upgraded: Default::default() }
    }

    pub fn is_upgraded(&self, id: u64) -> bool {
        self.is_upgraded[id as usize - 1].get()
    }

    /// Restarts the hosts one at a time with the new or the old release.
    pub async fn roll_out(&self, is_upgraded: bool, hosts: &[u64]) {
        for &id in hosts {
            self.sleep_up_to(6).await;
            if self.cluster.is_up(id) {
                drop(timeout(ATTEMPT, on_host!(self, id, |groups| groups.stop())).await);
            }
            self.is_upgraded[id as usize - 1].set(is_upgraded);
            let started = if is_upgraded {
                self.cluster.start_groups(id, &app::<1>()).map(drop)
            } else {
                self.cluster.start_groups(id, &app::<0>()).map(drop)
            };
            if started.is_err() {
                // Only a full disk is a valid reason.
                self.cluster.heal();
                self.cluster.restart(id).unwrap();
            }
        }
    }

    pub async fn finish_upgrade(&self) {
        for id in HOSTS {
            retry!(self, [id], |groups| groups.finish_upgrade().await.ok());
        }
    }

    pub async fn await_ready(&self, id: u64) {
        let ready = on_host!(self, id, |groups| timeout(90 * SECOND, until_ready(groups)).await);
        assert!(ready.is_ok(), "host {id} is not ready");
    }

    pub async fn sleep_up_to(&self, seconds: u64) {
        sleep(Duration::from_millis(self.cluster.random(1_000 * seconds))).await;
    }

    pub fn pick(&self, hosts: &[u64]) -> u64 {
        hosts[self.cluster.random(hosts.len() as u64) as usize]
    }
}
