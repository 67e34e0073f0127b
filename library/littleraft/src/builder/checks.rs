//! Validates the builder's settings before anything is opened.

use littleraft_core::{Member, ReplicaId};
use littleraft_engine::error::{StartError, StorageError};
use littleraft_engine::identity::canonical_address;
use littleraft_engine::raw::{Kind, RawStateMachine};

use super::Builder;
use crate::members::is_host_and_port;

impl<M: RawStateMachine> Builder<M> {
    /// Fills in derived settings, and returns an error if the settings are invalid.
    pub(super) fn check(&mut self) -> Result<(), StartError> {
        self.joins |= self.bootstrap.wait_to_be_added;
        if self.joins && !self.members.iter().any(|member| member.id == self.id) {
            let address = self.address.clone();
            let address = address.ok_or(StartError::NoAddress { id: self.id })?;
            self.members.push(Member::voter(self.id, address));
        }
        self.members.sort_by_key(|member| member.id);
        for pair in self.members.windows(2) {
            if pair[0].id == pair[1].id {
                return Err(StartError::BadMember { id: pair[0].id });
            }
        }
        if self.members.first().is_some_and(|first| first.id.0 == 0) {
            return Err(StartError::BadMember { id: ReplicaId(0) });
        }
        if !self.members.iter().any(|member| member.id == self.id) {
            return Err(StartError::NotAMember { id: self.id });
        }
        self.check_addresses()?;
        if self.imports && !self.joins && self.members.len() > 1 {
            return Err(StartError::ExistingState);
        }
        if !self.joins {
            self.check_witnesses()?;
        }
        self.timing.check().map_err(StartError::Config)
    }

    /// Checks the data directory before the replica contacts its peers, so that `start` reports the
    /// error, and an unusable replica is not added to a cluster.
    pub(super) fn check_data_dir(&self) -> Result<(), StartError> {
        let dir = self.chosen_data_dir();
        if !self.has_custom_storage && !dir.is_dir() {
            // The cluster may still reject the replica, which must leave nothing behind.
            super::state_dir::create(&dir)?;
            std::fs::remove_dir(&dir).map_err(StorageError::from)?;
        }
        Ok(())
    }

    /// Checks that the addresses are distinct and that the transport can use them.
    fn check_addresses(&self) -> Result<(), StartError> {
        let is_usable = |address: &str| match self.cluster {
            None => is_host_and_port(address),
            // A sole member needs no address.
            Some(_) => !address.is_empty() || (self.members.len() == 1 && !self.joins),
        };
        if let Some(address) = self.address.iter().find(|address| !is_usable(address)) {
            let (id, address) = (self.id, address.clone());
            return Err(StartError::BadAddress { id, address });
        }
        for (at, Member { id, address, .. }) in self.members.iter().enumerate() {
            let mut others = self.members[..at].iter();
            let is_taken =
                others.any(|other| canonical_address(&other.address) == canonical_address(address));
            if !is_usable(address) || is_taken {
                let (id, address) = (*id, address.clone());
                return Err(StartError::BadAddress { id, address });
            }
        }
        Ok(())
    }

    fn check_witnesses(&mut self) -> Result<(), StartError> {
        for &id in &self.bootstrap.witnesses {
            let named = self.members.iter_mut().find(|member| member.id == id);
            named.ok_or(StartError::NotAMember { id })?.witness = true;
        }
        if self.members.iter().all(|member| member.witness) {
            return Err(StartError::NoEligibleLeader);
        }
        let id = self.id;
        match (self.bootstrap.witnesses.contains(&id), M::Kind::IS_WITNESS) {
            (true, false) => Err(StartError::IsWitness { id }),
            (false, true) => Err(StartError::NotAWitness { id }),
            _ => Ok(()),
        }
    }
}
