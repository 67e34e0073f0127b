//! The end of calls that could go on for ever: when the server stops, and when there is no leader, if the client asked for
//! that.

use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::node::Node;
use crate::status::{no_leader, stopped};

/// The election timeouts without a leader after which calls end. They are as many as in etcd.
const ELECTIONS: u32 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Serving,
    Leaderless,
    Stopping,
}

/// Tells long calls when to end.
#[derive(Debug, Default)]
pub struct Endings(watch::Sender<State>);

impl Endings {
    /// Follows the replica until it ends, or until `stopping` is set.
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
            let patience = ELECTIONS * node.status().timing.election;
            if timeout(patience, node.until_leader(true)).await.is_err() {
                self.0.send_replace(State::Leaderless);
                node.until_leader(true).await;
                self.0.send_replace(State::Serving);
            }
        }
    }

    /// Waits until a call has to end, and returns the reason.
    pub fn next(&self, needs_leader: bool) -> impl Future<Output = Status> + Send + use<> {
        let mut state = self.0.subscribe();
        async move {
            let is_over = |state: &State| match state {
                State::Serving => false,
                State::Leaderless => needs_leader,
                State::Stopping => true,
            };
            match state.wait_for(is_over).await.map(|state| *state) {
                Ok(State::Leaderless) => no_leader(),
                _ => stopped(),
            }
        }
    }
}
