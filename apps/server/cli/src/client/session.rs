//! The session used by `lock` and `elect`: a lease that is kept alive, and signal handling.

use std::io;
use std::pin::Pin;

use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;
use tonic::Code;

use super::calls::send_request;
use super::renewal::Renewal;
use super::{ClientError, Endpoints, Kind};

/// Handlers for SIGINT and SIGTERM.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the signal handlers.
    pub fn catch() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    pub async fn next(&mut self) -> SignalKind {
        tokio::select! {
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.terminate.recv() => SignalKind::terminate(),
        }
    }
}

/// A lease that is renewed automatically while the caller awaits any of the session's methods.
pub struct Session {
    endpoints: Endpoints,
    pub lease: i64,
    signals: Signals,
    lost: Pin<Box<dyn Future<Output = String>>>,
}

/// The reason why a wait ended early.
pub enum Interruption {
    Signal(SignalKind),
    Lost(ClientError),
}

impl Session {
    pub async fn begin(endpoints: &Endpoints, ttl: i64) -> Result<Self, ClientError> {
        let signals = Signals::catch()?;
        let requested_at = Instant::now();
        let request = LeaseGrantRequest { ttl, id: 0 };
        let lease = send_request!(endpoints, Kind::Write, LeaseClient.lease_grant(request))?;
        let renewal = Renewal::granted(endpoints, lease.id, requested_at, lease.ttl);
        Ok(Self {
            endpoints: endpoints.clone(),
            lease: lease.id,
            signals,
            lost: Box::pin(lost(renewal)),
        })
    }

    /// Awaits `wait`, returning early if a signal arrives or the lease is lost.
    pub async fn during<T>(&mut self, wait: impl Future<Output = T>) -> Result<T, Interruption> {
        tokio::select! {
            done = wait => Ok(done),
            signal = self.signals.next() => Err(Interruption::Signal(signal)),
            reason = &mut self.lost => Err(Interruption::Lost(ClientError::SessionExpired(reason))),
        }
    }

    /// Waits until this client acquires the lock or wins the election.
    pub async fn turn<T>(
        &mut self,
        wait: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        match self.during(wait).await {
            Ok(turn) => turn,
            Err(Interruption::Signal(_)) => Err(ClientError::Stopped),
            Err(Interruption::Lost(error)) => Err(error),
        }
    }

    /// Keeps the lease alive until a signal arrives.
    pub async fn hold(&mut self) -> Result<(), ClientError> {
        match self.during(std::future::pending::<()>()).await {
            Ok(()) | Err(Interruption::Signal(_)) => Ok(()),
            Err(Interruption::Lost(error)) => Err(error),
        }
    }

    /// Revokes the lease, which deletes its key.
    pub async fn end(self) -> Result<(), ClientError> {
        let request = LeaseRevokeRequest { id: self.lease };
        match send_request!(
            self.endpoints,
            Kind::Read,
            LeaseClient.lease_revoke(request)
        ) {
            Err(ClientError::Rejected(status)) if status.code() == Code::NotFound => Ok(()),
            revoked => revoked.map(drop),
        }
    }
}

/// Renews the lease periodically until a renewal fails, and returns the reason for the failure.
async fn lost(mut renewal: Renewal) -> String {
    loop {
        match renewal.next().await {
            Ok(answer) if answer.ttl > 0 => {}
            Ok(_) => return "the lease expired or was revoked".into(),
            Err(error) => return format!("cannot renew the lease: {error}"),
        }
    }
}
