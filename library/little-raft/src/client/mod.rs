//! The client side of requests: [`Client`], and the blocking calls that it shares with joining and
//! repair. The replica's side is in `serving/mod.rs`.

mod admin;
pub(crate) mod blocking;
mod join;
mod members;
mod repair;
pub(crate) mod request;
pub(crate) mod router;
mod session;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use little_raft_core::Membership;
use little_raft_engine::Queryable;
use little_raft_engine::encoding::Encoding;
use little_raft_engine::error::{ClientError, ProposeError};
use little_raft_engine::pending::{Pending, Responder};
use little_raft_engine::raw::RawStateMachine;
#[cfg(feature = "tls")]
use little_raft_net::Tls;
use little_raft_node::pool::{Pool, SubmitError};

pub(crate) use self::blocking::BlockingClient;
use self::blocking::{after, read};
pub(crate) use self::join::join;
pub(crate) use self::repair::RemotePeers;
use self::request::Request;
use crate::command::encode;
use crate::members::MemberChange;
#[cfg(feature = "net")]
use crate::transport::TcpCluster;
use crate::transport::{Cluster, Requester};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The documentation of [`Client`] states this limit.
const THREADS_MAX: usize = 32;

/// A client for processes that are not replicas of the cluster.
///
/// The client sends each request to any reachable replica, which forwards it to the leader, and
/// retries on other replicas until the [timeout](Self::timeout). A tool that only manages the
/// membership can use `Client<Witness>` (see [`Witness`](crate::cluster::Witness)) with any
/// cluster.
///
/// ```no_run
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use little_raft::Client;
/// use little_raft::cluster::MemberChange;
///
/// let client = Client::<Counter>::new(["10.0.0.1:7001", "10.0.0.2:7001"]);
/// let total = client.propose(1).wait()?; // or .await
/// client.change_members(MemberChange::new().remove(3)).wait()?;
/// # Ok(())
/// # }
/// ```
///
/// A client belongs to the first cluster that responds to it, and skips addresses at which another
/// cluster responds. A cluster that was rebuilt, restored or recovered needs a new client, because
/// it may lack writes that the old client has seen acknowledged.
///
/// No method blocks. Up to 32 requests run concurrently on background threads, in no particular
/// order. Up to 4,096 more, totaling at most 64 MiB, are queued, and further requests fail with
/// [`ClientError::Busy`]. Clones are cheap, and share the connections and these limits. Dropping
/// the last one closes the client's session in the background.
///
/// Unless the replicas use TLS, anyone who can reach a replica's port can send these requests.
pub struct Client<M: RawStateMachine> {
    blocking: Arc<BlockingClient>,
    pool: Arc<Pool>,
    timeout: Duration,
    machine: PhantomData<fn(M)>,
}

impl<M: RawStateMachine> Client<M> {
    /// Creates a client that connects over TCP to the replicas at `addresses`, each a `host:port`.
    ///
    /// One reachable address is enough, because the client discovers the others from that replica.
    #[cfg(feature = "net")]
    pub fn new(addresses: impl IntoIterator<Item = impl ToString>) -> Self {
        Self::with_cluster(addresses, TcpCluster::new(Vec::new(), None))
    }

    /// Creates a client like [`new`](Self::new), for replicas that use [TLS](crate::Builder::tls).
    /// The replicas must trust the client's certificate.
    #[cfg(feature = "tls")]
    pub fn with_tls(addresses: impl IntoIterator<Item = impl ToString>, tls: Tls) -> Self {
        Self::with_cluster(addresses, TcpCluster::new(Vec::new(), Some(tls)))
    }

    /// Creates a client that uses a custom transport, which must implement [`Cluster::request`].
    /// The client never [starts](Cluster::start) it.
    pub fn with_cluster(
        addresses: impl IntoIterator<Item = impl ToString>,
        cluster: impl Cluster,
    ) -> Self {
        let mut blocking = BlockingClient::new(Requester::new(cluster), addresses);
        blocking.router.pins_instance = true;
        Self {
            blocking: Arc::new(blocking),
            pool: Pool::new("raft-client", THREADS_MAX, Duration::from_secs(1)),
            timeout: DEFAULT_TIMEOUT,
            machine: PhantomData,
        }
    }

    /// Sets how long this handle retries a request, including the time that the request spends in
    /// the queue. Defaults to 30 seconds.
    ///
    /// A request can slightly exceed the timeout if it is waiting for an unresponsive replica or
    /// for a free thread.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Proposes a command, and returns its response. The command is applied at most once, even if
    /// the client retries it.
    ///
    /// A raw state machine must define a [`RESPONSE_ENCODING`](RawStateMachine::RESPONSE_ENCODING).
    ///
    /// # Errors
    /// After [`ClientError::Unknown`], the command may or may not have been applied. After any
    /// other error, it has definitely not been applied.
    pub fn propose(&self, command: M::Command) -> Pending<M::Response, ClientError> {
        let Some(decode) = M::RESPONSE_ENCODING.map(|encoding| encoding.decode) else {
            return failed(ClientError::Rejected(ProposeError::NoSessions.to_string()));
        };
        let command = match encode::<M>(&command) {
            Ok(command) => command,
            Err(error) => return failed(ClientError::InvalidCommand(error.to_string().into())),
        };
        self.run(command.len(), self.timeout, move |client, deadline| {
            decode(&client.propose(command, deadline)?).map_err(|error| {
                let text = format!("the command was applied, but its response is invalid: {error}");
                ClientError::Unknown(text)
            })
        })
    }

    /// Reads the state through any replica. The read is linearizable.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// use little_raft::{Client, Queryable};
    ///
    /// impl Queryable for Counter {
    ///     type Query = ();
    ///     type Answer = u64;
    ///
    ///     fn query(&self, (): ()) -> u64 {
    ///         self.0
    ///     }
    /// }
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let hub = little_raft::cluster::MemoryCluster::new();
    /// # let builder = little_raft::Replica::builder(1).members([(1, "one")]).cluster(hub.link(1))
    /// #     .storage(little_raft::storage::MemoryStorage::new());
    /// let replica = builder.serve_queries().start(Counter::default)?;
    /// # let client = Client::<Counter>::with_cluster(["one"], hub.link(2));
    /// client.propose(3).wait()?;
    /// assert_eq!(client.query(()).wait()?, 3);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns an error if no replica that has a leader responds in time, or if the replicas do not
    /// [serve queries](crate::Builder::serve_queries). It is always safe to retry a query.
    pub fn query(&self, query: M::Query) -> Pending<M::Answer, ClientError>
    where
        M: Queryable,
    {
        let query = match (Encoding::MESSAGE_PACK.encode)(&query) {
            Ok(query) => query,
            Err(error) => return failed(ClientError::InvalidCommand(error.to_string().into())),
        };
        self.run(query.len(), self.timeout, |client, deadline| {
            let answer = client.retry(&Request::Read(query), deadline)?;
            (Encoding::MESSAGE_PACK.decode)(&answer)
                .map_err(|error| ClientError::Rejected(format!("invalid answer: {error}")))
        })
    }

    /// Sends a query to the leader's state machine, like
    /// [`Replica::query_leader`](crate::Replica::query_leader).
    ///
    /// # Errors
    /// Returns an error if no leader responds in time, or if the query exceeds 16 KiB.
    pub fn query_leader(&self, query: impl Into<Bytes>) -> Pending<Bytes, ClientError> {
        let query = query.into();
        self.run(query.len(), self.timeout, |client, deadline| {
            Ok(client.retry(&Request::Query(query), deadline)?)
        })
    }

    /// Returns the committed membership.
    ///
    /// # Errors
    /// Returns an error if no replica that has a leader responds in time.
    pub fn members(&self) -> Pending<Membership, ClientError> {
        self.run(0, self.timeout, |client, deadline| {
            read(client.retry(&Request::Members, deadline)?)
        })
    }

    /// Changes the membership, and returns the new membership once the change is complete. It uses
    /// the timeout from [`MemberChange::timeout`] instead of the client's.
    ///
    /// # Errors
    /// After [`ClientError::Unknown`], the membership may or may not have changed. After any other
    /// error, the change is not in effect.
    pub fn change_members(&self, change: MemberChange) -> Pending<Membership, ClientError> {
        self.run(0, change.timeout, move |client, deadline| {
            members::change(client, &change, deadline)
        })
    }

    /// Runs a blocking operation with a payload of `bytes` in the background.
    fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        timeout: Duration,
        operation: impl FnOnce(&BlockingClient, Instant) -> Result<T, ClientError> + Send + 'static,
    ) -> Pending<T, ClientError> {
        let (answer, pending) = Responder::new();
        let (client, deadline) = (self.blocking.clone(), after(timeout));
        let job = move || {
            answer.send(if Instant::now() < deadline {
                operation(&client, deadline)
            } else {
                Err(ClientError::Unavailable(
                    "request timed out in the client's queue".into(),
                ))
            });
        };
        match self.pool.submit(bytes, Box::new(job)) {
            Ok(()) => pending,
            Err(SubmitError::Full) => failed(ClientError::Busy),
            Err(SubmitError::NoThread(error)) => failed(ClientError::Unavailable(format!(
                "cannot start a thread: {error}"
            ))),
        }
    }
}

fn failed<T>(error: ClientError) -> Pending<T, ClientError> {
    let (answer, pending) = Responder::new();
    answer.send(Err(error));
    pending
}

impl<M: RawStateMachine> Clone for Client<M> {
    fn clone(&self) -> Self {
        Self {
            blocking: self.blocking.clone(),
            pool: self.pool.clone(),
            ..*self
        }
    }
}

impl<M: RawStateMachine> fmt::Debug for Client<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("addresses", &self.blocking.router)
            .field("timeout", &self.timeout)
            .finish()
    }
}
