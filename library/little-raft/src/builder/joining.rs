//! The first start of a replica that joins a running group.

#[cfg(feature = "net")]
use little_raft_engine::raw::Kind;
use std::{io, time::Duration};

#[cfg(feature = "net")]
use little_raft_net::{JoinError, Newcomer, Options, Tcp};

use super::Builder;
use little_raft_engine::error::StartError;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::storage::Storage;

/// How long a member of a group to join has to say which cluster it is.
#[cfg(feature = "net")]
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a group to join has to accept this replica.
#[cfg(feature = "net")]
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

impl<M: RawStateMachine> Builder<M> {
    /// Returns the cluster that this replica belongs to from now on. Later starts find it in the storage.
    pub(super) fn cluster_to_join(&self, storage: &dyn Storage) -> Result<u64, StartError> {
        if let Some(identity) = storage.identity()? {
            return Ok(identity.cluster);
        }
        match (&self.join_at, self.bootstrap.cluster_id) {
            (Some(member), _) => self.ask_to_join(member),
            (None, Some(id)) => Ok(id),
            (None, None) => self.ask_for_cluster(),
        }
    }

    /// Returns the cluster that has accepted this replica.
    #[cfg(feature = "net")]
    fn ask_to_join(&self, at: &str) -> Result<u64, StartError> {
        let tls = self.tls.as_ref();
        let unanswered = |error| StartError::NobodyToJoin(format!("{at}: {error}"));
        if let Some(wanted) = self.bootstrap.cluster_id {
            let found = little_raft_net::ask(at, ASK_TIMEOUT, tls).map_err(unanswered)?;
            if found.cluster != wanted {
                let found = found.cluster;
                return Err(StartError::NotAccepted {
                    at: at.into(),
                    reason: format!("it belongs to cluster {found:016x}, not to {wanted:016x}"),
                });
            }
        }
        let newcomer = Newcomer {
            replica: self.id,
            address: self.members[0].address.clone(),
            witness: M::Kind::IS_WITNESS,
        };
        // A replica that can't listen must not become a member.
        let listen = self.listen.first().unwrap_or(&newcomer.address);
        let bound = Tcp::bind(listen, Options::default());
        drop(bound.map_err(|error| StartError::Cluster(io::Error::other(error)))?);
        match little_raft_net::ask_to_join(at, &newcomer, JOIN_TIMEOUT, tls) {
            Ok(hello) => Ok(hello.cluster),
            Err(JoinError::Unanswered(error)) => Err(unanswered(error)),
            Err(JoinError::Refused(reason)) => {
                let at = at.into();
                Err(StartError::NotAccepted { at, reason })
            }
        }
    }

    #[cfg(not(feature = "net"))]
    fn ask_to_join(&self, _: &str) -> Result<u64, StartError> {
        Err(StartError::LeftOut("way to ask (feature `net`)"))
    }

    #[cfg(feature = "net")]
    fn ask_for_cluster(&self) -> Result<u64, StartError> {
        let mut said = Vec::new();
        for member in self.members.iter().filter(|member| member.id != self.id) {
            match little_raft_net::ask(&member.address, ASK_TIMEOUT, self.tls.as_ref()) {
                Ok(hello) => return Ok(hello.cluster),
                Err(error) => said.push(format!("{}: {error}", member.address)),
            }
        }
        Err(StartError::NobodyToJoin(said.join(", ")))
    }

    #[cfg(not(feature = "net"))]
    fn ask_for_cluster(&self) -> Result<u64, StartError> {
        Err(StartError::LeftOut("way to ask (feature `net`)"))
    }
}
