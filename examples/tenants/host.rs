//! What one host does for a request, if it has the tenant's group. Each method is safe to repeat,
//! so a client finishes an interrupted creation or deletion by retrying it.

use std::collections::BTreeMap;

use littleraft::Replica;
use littleraft::error::{ProposeError, ReadError};
use littleraft_groups::Groups;

use crate::state::{Command, Phase, State, Tenant};

/// The group with the catalog, which all hosts have.
pub const CATALOG: u64 = 0;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("another host must serve this request")]
    Elsewhere,
    #[error("the tenant does not exist")]
    NotFound,
    #[error("the tenant is being created or deleted; repeat that request first")]
    InProgress,
    #[error("the idempotency key was used for another item")]
    KeyReused,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Groups(#[from] littleraft_groups::Error),
}

pub struct Host {
    pub id: u64,
    pub groups: Groups<State>,
    /// The peer address of each host.
    pub addresses: BTreeMap<u64, String>,
}

impl Host {
    pub async fn find(&self, name: &str) -> Result<Tenant, Error> {
        let name = name.to_owned();
        let read =
            self.replica(CATALOG)?.read(move |state| state.catalog.tenants.get(&name).cloned());
        read.await?.ok_or(Error::NotFound)
    }

    pub async fn create(&self, name: &str) -> Result<Tenant, Error> {
        let place =
            Command::Place { name: name.into(), hosts: self.addresses.keys().copied().collect() };
        self.replica(CATALOG)?.propose(place).await?;
        let tenant = self.find(name).await?;
        match tenant.phase {
            Phase::Creating if tenant.hosts.contains(&self.id) => {}
            Phase::Creating => return Err(Error::Elsewhere),
            // The group may have moved since, so it must not be created again.
            Phase::Ready => return Ok(tenant),
            Phase::Deleting | Phase::Deleted => return Err(Error::InProgress),
        }
        let members = tenant.hosts.iter().map(|id| (*id, &self.addresses[id]));
        let replica = self.groups.create(tenant.group, members)?;
        replica.read(|_| ()).await?;
        self.advance(name, &tenant, Phase::Ready).await?;
        Ok(Tenant { phase: Phase::Ready, ..tenant })
    }

    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let tenant = self.find(name).await?;
        if tenant.phase == Phase::Creating {
            return Err(Error::InProgress);
        }
        self.advance(name, &tenant, Phase::Deleting).await?;
        match self.groups.delete(tenant.group).await {
            Err(littleraft_groups::Error::NotOpen(_)) => return Err(Error::Elsewhere),
            deleted => deleted?,
        }
        self.advance(name, &tenant, Phase::Deleted).await
    }

    pub async fn append(
        &self,
        name: &str,
        key: Option<String>,
        item: String,
    ) -> Result<usize, Error> {
        let replica = self.replica_of(name).await?;
        replica.propose(Command::Append { key, item }).await?.ok_or(Error::KeyReused)
    }

    pub async fn items(&self, name: &str) -> Result<Vec<String>, Error> {
        Ok(self.replica_of(name).await?.read(|state| state.list.items.clone()).await?)
    }

    async fn advance(&self, name: &str, tenant: &Tenant, phase: Phase) -> Result<(), Error> {
        let command = Command::Advance { name: name.into(), group: tenant.group, phase };
        Ok(self.replica(CATALOG)?.propose(command).await.map(drop)?)
    }

    async fn replica_of(&self, name: &str) -> Result<Replica<State>, Error> {
        match self.find(name).await? {
            Tenant { group, phase: Phase::Ready, .. } => self.replica(group),
            _ => Err(Error::InProgress),
        }
    }

    fn replica(&self, group: u64) -> Result<Replica<State>, Error> {
        self.groups.route(group).ok_or(Error::Elsewhere)
    }
}
