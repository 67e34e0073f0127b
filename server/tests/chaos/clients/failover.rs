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
    current: usize,
    journal: Arc<Journal>,
    stop: CancellationToken,
}

impl FailoverClient {
    pub fn new(
        servers: &[Client],
        journal: &Arc<Journal>,
        stop: &CancellationToken,
        mut rng: Rng,
    ) -> Self {
        Self {
            current: rng.usize(..servers.len()),
            rng,
            servers: servers.to_vec(),
            journal: Arc::clone(journal),
            stop: stop.clone(),
        }
    }

    /// Returns the token that signals the client to stop.
    pub fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Returns the time since the run began.
    pub fn now(&self) -> Duration {
        self.journal.elapsed()
    }

    pub fn server(&self) -> Client {
        self.servers[self.current].clone()
    }

    pub fn switch_server(&mut self) {
        self.current = self.rng.usize(..self.servers.len());
    }

    /// Passes `response` through, switching servers if it is an error.
    pub fn check_response<T>(&mut self, response: Result<T, Status>) -> Result<T, Status> {
        if response.is_err() {
            self.switch_server();
        }
        response
    }

    /// Sleeps for a random time between `min` and `max` milliseconds.
    pub async fn pause(&mut self, min: u64, max: u64) {
        let time = self.rng.u64(min..=max);
        tokio::time::sleep(Duration::from_millis(time)).await;
    }
}
