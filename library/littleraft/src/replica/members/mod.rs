//! The requests that reconfigure a cluster: its members, its timeouts, its version and its leader.

pub(crate) mod change;
pub(crate) mod commit;
pub(crate) mod transfer;
mod upgrade;

use littleraft_core::{ReplicaId, Timing};

use super::Replica;
use crate::error::{MembersError, StartError, TransferError};
use crate::raft_loop::requests::channels::Request;
use crate::replica::members::change::{MemberChange, to_members};
use crate::replica::members::commit::change_members;
use crate::replica::members::transfer::{check_target, transfer_leadership};
use crate::replica::members::upgrade::finish_upgrade;
use crate::runtime::pending::Pending;
use crate::state_machine::raw::{Kind, RawStateMachine};
use crate::status::membership::Membership;

/// A leadership transfer sets its own timeout, which is shorter than this many election timeouts.
const TRANSFER_TIMEOUTS: u32 = 100;

impl<M: RawStateMachine> Replica<M> {
    /// Gives an [idle](crate::Builder::idle) replica the id and the address of each initial member,
    /// including itself, and resolves like [`started`](Self::started).
    ///
    /// The cluster is bootstrapped as with [`Builder::members`](crate::Builder::members).
    /// Idle replicas adopt the list, so one call on any of the members is enough. A replica that
    /// has a cluster only tries these addresses if the recorded ones fail.
    ///
    /// With several members, it is safe to call this at every start, because they only bootstrap a
    /// cluster if none of them has one. A sole member has nobody to consult, and would bootstrap a
    /// second cluster after losing its volume. Call this only once in that case.
    ///
    /// # Errors
    /// Returns an error without any effect if the list is invalid, and otherwise the same errors
    /// as [`started`](Self::started).
    pub fn initialize<I, A>(
        &self,
        members: impl IntoIterator<Item = (I, A)>,
    ) -> Pending<(), StartError>
    where
        I: Into<ReplicaId>,
        A: ToString,
    {
        let rules = &self.handle.rules;
        let mut members = to_members(members);
        let checked = rules
            .check(self.id(), &mut members)
            .and_then(|()| rules.mark_witnesses(self.id(), M::Kind::IS_WITNESS, &mut members));
        if let Err(error) = checked {
            return Pending::failed(error);
        }
        self.handle.requests.notify(Request::Initialize(members));
        self.started()
    }

    /// Changes the heartbeat and election timeouts of the whole cluster, including future members.
    /// The setting is stored in the log, and overrides [`Builder::timing`](crate::Builder::timing).
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// use std::time::Duration;
    ///
    /// use littleraft::config::Timing;
    ///
    /// let slow_disks = Timing {
    ///     heartbeat: Duration::from_millis(300),
    ///     election: Duration::from_secs(2),
    /// };
    /// replica.set_timing(slow_disks).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns an error if [`Timing::check`] rejects the timeouts, and in the same cases as
    /// [`change_members`](Self::change_members).
    pub fn set_timing(&self, timing: Timing) -> Pending<Membership, MembersError> {
        self.change_members(MemberChange::new().set_timing(timing))
    }

    /// Applies a [`MemberChange`] through any replica, and returns the new membership once the
    /// change is committed and all new voters have been promoted.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replicas = three(&MemoryCluster::new());
    /// let change = MemberChange::new().remove(3);
    /// let membership = replicas[0].change_members(change).wait()?;
    /// assert_eq!(membership.members.len(), 2);
    ///
    /// // A removed replica stops.
    /// replicas[2].status_when(|status| status.stopped.is_some()).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns an error if the change is invalid or times out. Each variant of [`MembersError`]
    /// documents whether the membership may have changed. While a majority of the new voters cannot
    /// write, the change is rejected with `ChangeErrorKind::NoQuorum`, and is safe to retry.
    pub fn change_members(&self, change: MemberChange) -> Pending<Membership, MembersError> {
        if let Err(error) = change.check(self.handle.rules.has_hosts) {
            return Pending::failed(error);
        }
        let started_at = self.handle.host.monotonic();
        let max_bytes = self.handle.max_command_bytes;
        self.handle.requests.procedure(change.timeout, async move |core, ticket| {
            core.read(|core| change.check_size(core.raft.membership(), max_bytes))?;
            Ok(Membership::from(&change_members(core, ticket, &change, started_at).await?))
        })
    }

    /// Raises the cluster's [state machine version](crate::StateMachine::VERSION) and its release
    /// of Little Raft to the highest ones of any member, and returns the version. Call this on any
    /// replica, once all run the new binary.
    ///
    /// The commands of that version and the formats of that release are then accepted on every
    /// replica, and older binaries refuse to start. If no member has a higher version or release
    /// than the cluster, nothing changes.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// let version = replica.finish_upgrade().wait()?;
    /// assert_eq!(replica.status().membership.state_machine_version, version);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`MembersError::NotUpgraded`] if a member has an older binary or does not respond.
    /// That includes learners and witnesses. It is safe to retry after any error.
    pub fn finish_upgrade(&self) -> Pending<u32, MembersError> {
        let started_at = self.handle.host.monotonic();
        self.handle.requests.procedure(MemberChange::new().timeout, async move |core, ticket| {
            finish_upgrade(core, ticket, started_at).await
        })
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter if `to` is `None`, and returns
    /// the id of the new leader. Proposals are delayed during the transfer.
    /// A follower forwards the request to the leader.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let [replica, _second, _third] = three(&MemoryCluster::new());
    /// # replica.propose(1).wait()?;
    /// while let Err(error) = replica.transfer_leadership(Some(ReplicaId(2))).wait() {
    ///     println!("retrying after: {error}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns an error if this replica has no leader, if the target is not eligible, or if
    /// no other replica has become the leader after two or three election timeouts.
    pub fn transfer_leadership(&self, to: Option<ReplicaId>) -> Pending<ReplicaId, TransferError> {
        let status = self.status();
        if let Err(error) = check_target(&status, to) {
            return Pending::failed(error);
        }
        let timeout = status.election_timeout * TRANSFER_TIMEOUTS;
        self.handle.requests.procedure(timeout, async move |core, ticket| {
            transfer_leadership(core, ticket, to).await
        })
    }
}
