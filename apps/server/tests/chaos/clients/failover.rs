//! Client-side failover between servers.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use littleraft_launcher::client::Client;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::journal::Journal;

/// Switches to a random server after a failure.
pub struct FailoverClient {
    pub rng: Rng,
    servers: Vec<Client>,
    at: usize,
    journal: Arc<Journal>,
    end: CancellationToken,
}

impl FailoverClient {
    pub fn new(
        servers: &[Client],
        journal: &Arc<Journal>,
        end: &CancellationToken,
        mut rng: Rng,
    ) -> Self {
        Self {
            at: rng.usize(..servers.len()),
            rng,
            servers: servers.to_vec(),
            journal: Arc::clone(journal),
            end: end.clone(),
        }
    }

    /// Returns the token that signals the client to stop.
    pub fn end(&self) -> CancellationToken {
        self.end.clone()
    }

    /// Returns the time since the run began.
    pub fn now(&self) -> Duration {
        self.journal.elapsed()
    }

    pub fn server(&self) -> Client {
        self.servers[self.at].clone()
    }

    pub fn switch_server(&mut self) {
        self.at = self.rng.usize(..self.servers.len());
    }

    /// Passes `answer` through, switching servers if it is an error.
    pub fn check_response<T>(&mut self, answer: Result<T, Status>) -> Result<T, Status> {
        if answer.is_err() {
            self.switch_server();
        }
        answer
    }

    /// Sleeps for a random time between `least` and `most` milliseconds.
    pub async fn pause(&mut self, least: u64, most: u64) {
        let time = self.rng.u64(least..=most);
        tokio::time::sleep(Duration::from_millis(time)).await;
    }
}
