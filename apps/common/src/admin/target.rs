//! The connection from an administrative command to its cluster.

use std::error::Error;
use std::time::Duration;

use little_raft::cluster::Witness;
use little_raft::error::ClientError;
use little_raft::raw::RawStateMachine;
use little_raft::status::RemoteStatus;
use little_raft::{Client, Pending};

use crate::tls::PeerTlsOptions;

/// The time after which a replica that has not sent its status is considered unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The flags that select a cluster.
#[derive(clap::Args, Clone, Debug)]
pub struct Target {
    /// Peer addresses of one or more replicas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:7000")]
    endpoints: Vec<String>,
    #[command(flatten)]
    tls: PeerTlsOptions,
}

impl Target {
    /// Returns a client for an app's own commands.
    ///
    /// # Errors
    /// Returns an error if no endpoint responds.
    pub fn client<M: RawStateMachine>(&self) -> Result<Client<M>, Box<dyn Error>> {
        self.connect().map(|_| self.new_client())
    }

    fn new_client<M: RawStateMachine>(&self) -> Client<M> {
        match self.tls.transport() {
            Some(tls) => Client::with_tls(&self.endpoints, tls),
            None => Client::new(&self.endpoints),
        }
    }

    /// Returns a client, and the status of the first endpoint that has a leader, or else of any
    /// endpoint that responds. A wrong address or certificate is thus reported without retries.
    pub(super) fn connect(&self) -> Result<(Client<Witness>, RemoteStatus), Box<dyn Error>> {
        let client = self.new_client();
        let (mut leaderless, mut errors) = (None, Vec::new());
        for address in &self.endpoints {
            match status(&client, address).wait() {
                Ok(report) if report.leader.is_some() => return Ok((client, report)),
                Ok(report) => leaderless = Some(report),
                Err(error) => errors.push(format!("{address}: {}", cause(error))),
            }
        }
        let unreachable = || {
            format!(
                "cannot reach a replica ({}); --endpoints must be peer addresses, and a cluster \
                 with TLS requires --peer-cert-file",
                errors.join(", ")
            )
        };
        Ok((client, leaderless.ok_or_else(unreachable)?))
    }
}

pub(super) fn status(
    client: &Client<Witness>,
    address: &str,
) -> Pending<RemoteStatus, ClientError> {
    client.clone().timeout(STATUS_TIMEOUT).status(address)
}

/// Describes why a status request failed. Its outcome is irrelevant, because it changes nothing.
pub(super) fn cause(error: ClientError) -> String {
    match error {
        ClientError::Unavailable(cause) | ClientError::Unknown(cause) => cause,
        error => error.to_string(),
    }
}
