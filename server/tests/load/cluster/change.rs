//! Membership changes and leadership transfers. Each request is retried until it succeeds, because
//! the server that handles it may be killed.

use std::time::Duration;

use littleraft_launcher::client::Client;
use littleraft_test_support::eventually_async;
use tokio::task::JoinHandle;
use tonic::Status;

use super::replicas::State;
use super::{TIMEOUT, TestCluster};

const POLL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug)]
pub enum Change {
    /// Adds the replica at this peer address and waits until it is a voter.
    Add(String),
    Remove(u64),
    MoveLeader(u64),
}

impl Change {
    async fn apply(&self, clients: &[Client]) {
        for client in clients.iter().cycle() {
            if matches!(self.send_request(client).await, Ok(true)) {
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Sends the request once. Returns whether the change is complete.
    async fn send_request(&self, client: &Client) -> Result<bool, Status> {
        match self {
            Self::Add(peer) => {
                client.add_member(peer).await?;
                let member = client.member_at(peer).await?;
                Ok(member.is_some_and(|member| !member.is_learner && !member.name.is_empty()))
            }
            Self::Remove(id) => client.remove_member(*id).await.map(|()| true),
            Self::MoveLeader(id) => client.move_leader(*id).await.map(|()| true),
        }
    }
}

impl TestCluster {
    /// Requests the change in the background, starting with the server `first`.
    pub fn request_change(&self, change: Change, first: usize) -> JoinHandle<()> {
        let mut clients = self.clients.clone();
        clients.rotate_left(first);
        tokio::spawn(async move {
            let result = tokio::time::timeout(TIMEOUT, change.apply(&clients)).await;
            result.unwrap_or_else(|_| panic!("timed out waiting for {change:?}"));
        })
    }

    /// Starts a replica with an empty data directory, and returns the membership change that adds
    /// the replica to the cluster formed by `members`.
    pub fn new_member(&mut self, replica: usize, members: &[usize]) -> Change {
        self.replicas.join(replica, members);
        Change::Add(self.replicas.peer_address(replica))
    }

    /// Returns the membership change that removes a replica, and marks the replica's process as
    /// expected to exit.
    pub async fn removal(&mut self, replica: usize) -> Change {
        let id = self.id(replica).await;
        self.replicas.expect_removal(replica);
        Change::Remove(id)
    }

    /// Waits until a removed replica has exited.
    pub async fn wait_for_exit(&mut self, replica: usize) {
        eventually_async(async || match self.replicas.state(replica) {
            State::Down => Ok(()),
            state => Err(format!("replica {replica} was removed, but is {state:?}")),
        })
        .await;
    }
}
