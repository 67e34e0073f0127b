//! The definition of a healthy replica, which the dashboard shares with the command-line tool and
//! the readiness probe of `littleraft-admin`.
//!
//! A replica is healthy if it has no [`Problem`], and completes a [`read_barrier`] within
//! [`READ_TIMEOUT`].

use std::time::Duration;

use littleraft::Replica;
use littleraft::error::{JoinError, ReadError, StopReason, Unavailable};
use littleraft::membership::{ReplicaId, Role};
use littleraft::raw::RawStateMachine;
use littleraft::status::{ApplyError, Status};

/// The time in which a healthy replica serves a read. It is well below the timeout of the
/// command-line tool.
pub const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason why a replica is unhealthy. The fields may quote the application's data.
#[derive(Clone, Copy, Debug)]
pub enum Problem<'a> {
    /// It has stopped permanently.
    Stopped(&'a StopReason),
    /// Its repair waits for the other members, for this reason.
    RepairWaiting(&'a str),
    /// It waits to enter its cluster.
    Joining(&'a JoinError),
    /// It has no cluster yet.
    Starting,
    /// An error or a divergence has paused its state machine.
    Paused(&'a ApplyError),
    /// Its disk is full or nearly full.
    DiskFull,
    /// It repairs its data, because of this cause.
    Repairing(&'a str),
    /// Its last snapshot has failed with this error.
    SnapshotFailing(&'a str),
    /// It runs at this address instead of the recorded one.
    Moved(&'a str),
    /// It is neither a voter nor a read replica.
    AwaitsRole,
    /// It has no leader.
    NoLeader,
}

impl<'a> Problem<'a> {
    /// Returns the most fundamental problem that `status` shows.
    pub fn of(status: &'a Status) -> Option<Self> {
        let repair = status.repair.as_ref();
        if let Some(reason) = &status.stopped {
            Some(Self::Stopped(reason))
        } else if let Some(reason) = repair.and_then(|repair| repair.waiting.as_ref()) {
            Some(Self::RepairWaiting(reason))
        } else if let Some(reason) = &status.joining {
            Some(Self::Joining(reason))
        } else if status.cluster_id.is_none() {
            Some(Self::Starting)
        } else if let Some(error) = &status.apply_error {
            Some(Self::Paused(error))
        } else if status.is_disk_full {
            Some(Self::DiskFull)
        } else if let Some(repair) = repair.filter(|repair| repair.finished_at.is_none()) {
            Some(Self::Repairing(&repair.cause))
        } else if let Some(error) = &status.snapshot_error {
            Some(Self::SnapshotFailing(error))
        } else if let Some(address) = status.moved.get(&status.id) {
            Some(Self::Moved(address))
        } else if !has_role(status) {
            Some(Self::AwaitsRole)
        } else {
            status.leader.is_none().then_some(Self::NoLeader)
        }
    }
}

/// Returns whether the replica is a voter or a read replica.
pub fn has_role(status: &Status) -> bool {
    status.is_voter || is_read_replica(status, status.id)
}

/// Returns whether member `id` is a learner that awaits neither a promotion nor a new data
/// directory.
pub fn is_read_replica(status: &Status, id: ReplicaId) -> bool {
    status.membership.member(id).is_some_and(|member| {
        (member.role, member.next_role) == (Role::Learner, Some(Role::Learner))
            && !member.is_rejoining
    })
}

/// Completes a linearizable read, without keeping the replica running. A witness serves no reads,
/// so it only needs a leader.
pub fn read_barrier<M: RawStateMachine>(
    replica: &Replica<M>,
) -> impl Future<Output = Result<(), ReadError>> + use<M> {
    let status = replica.status();
    let read = (!status.is_witness()).then(|| replica.read(|_| ()));
    async move {
        match read {
            Some(read) => read.await,
            None if status.leader.is_some() && status.stopped.is_none() => Ok(()),
            None => Err(Unavailable::NoLeader.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use littleraft::disk::MemoryDisk;
    use littleraft::membership::{Member, Role};
    use littleraft::transport::MemoryCluster;

    include!("../doc/counter.rs");

    #[test]
    fn learner_has_its_role_unless_a_change_is_pending() {
        let builder = Replica::builder(1).members([(1, "one"), (2, "two")]);
        let builder = builder.disk(MemoryDisk::new()).cluster(MemoryCluster::new().link(1));
        let mut status = builder.start(Counter::default).unwrap().status();
        let mut has_role = |change: fn(&mut Member)| {
            let own = &mut Arc::make_mut(&mut status.membership).members[0];
            (own.role, own.next_role, own.is_rejoining) =
                (Role::Learner, Some(Role::Learner), false);
            change(own);
            super::has_role(&status)
        };
        assert!(has_role(|_| {}));
        assert!(!has_role(|own| own.next_role = Some(Role::Voter)));
        assert!(!has_role(|own| own.next_role = None));
        assert!(!has_role(|own| own.is_rejoining = true));
    }
}
