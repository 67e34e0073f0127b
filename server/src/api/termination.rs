//! Terminates long-running requests when the server stops. Requests that require a leader are also
//! terminated, and new ones rejected, when this member has had no leader for a while.

use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::node::Node;
use crate::status::{no_leader, stopped};

/// The number of election timeouts without a leader after which requests are terminated, as in
/// etcd.
const ELECTIONS: u32 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Serving,
    Leaderless,
    Stopping,
}

/// Signals long-running requests to terminate.
#[derive(Debug, Default)]
pub struct Terminator(watch::Sender<State>);

impl Terminator {
    /// Monitors the replica until it stops or `stopping` is set.
    pub async fn follow(&self, node: &Node, mut stopping: watch::Receiver<bool>) {
        tokio::select! {
            _ = stopping.wait_for(|stop| *stop) => {}
            _ = node.ended() => {}
            () = self.follow_leader(node) => {}
        }
        self.0.send_replace(State::Stopping);
    }

    async fn follow_leader(&self, node: &Node) {
        loop {
            node.until_leader(false).await;
            let grace_period = ELECTIONS * node.status().election_timeout;
            if timeout(grace_period, node.until_leader(true)).await.is_err() {
                self.0.send_replace(State::Leaderless);
                node.until_leader(true).await;
                self.0.send_replace(State::Serving);
            }
        }
    }

    /// Returns whether this member has had no leader for longer than a failover takes.
    ///
    /// Followers detect a leader's crash as quickly as its clients reconnect. Rejecting these
    /// clients during the election would end their watches, and make Kubernetes list all objects
    /// again.
    pub fn is_leaderless(&self) -> bool {
        *self.0.borrow() == State::Leaderless
    }

    /// Waits until a request must terminate and returns the reason.
    pub fn wait(&self, needs_leader: bool) -> impl Future<Output = Status> + Send + use<> {
        let mut state = self.0.subscribe();
        async move {
            let is_terminated = |state: &State| match state {
                State::Serving => false,
                State::Leaderless => needs_leader,
                State::Stopping => true,
            };
            match state.wait_for(is_terminated).await.map(|state| *state) {
                Ok(State::Leaderless) => no_leader(),
                _ => stopped(),
            }
        }
    }
}
