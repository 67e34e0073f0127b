//! A past state of a state machine, and the creation of a new cluster from it.

use std::path::Path;
use std::time::SystemTime;

use littleraft::internal::to_unix_nanos;
use littleraft::raw::RawStateMachine;
use littleraft_tools::RecoverError;
use littleraft_tools::replay::Replay;
use littleraft_tools::restore::Restoration;

use crate::archive::Archive;
use crate::clock::WallClock;
use crate::error::{ArchiveError, Result};
use crate::names::{SnapshotName, TimelineId};
use crate::timeline::{Branch, Origin, Timeline};

/// A state machine that has been replayed to a point in time.
pub struct PastState<M> {
    /// The timeline that was replayed.
    pub timeline: TimelineId,
    /// The point in time, according to the leader's wall clock.
    pub time: SystemTime,
    pub(super) replay: Replay<M>,
    pub(crate) snapshot: SnapshotName,
    pub(super) clock: WallClock,
    /// The timeline that starts at this point, if the recovery target was the start of a timeline.
    pub(super) started_timeline: Option<Timeline>,
    pub(super) archive: Archive,
}

littleraft_core::impl_debug!(PastState<M> { timeline, time });

impl Archive {
    /// Restricts replays to the timeline of `past`, and to snapshots older than the snapshot from
    /// which `past` was replayed. Use this if the state turns out to be corrupt after a replay.
    pub fn before_snapshot_of<M>(mut self, past: &PastState<M>) -> Self {
        self.before = Some(past.snapshot);
        self.in_timeline(past.timeline)
    }
}

impl<M: RawStateMachine> PastState<M> {
    /// Returns the state machine.
    pub fn machine(&self) -> &M {
        self.replay.machine()
    }

    /// Returns the time of the snapshot that the replay started from. The state machine has applied
    /// every command since then.
    pub fn replayed_since(&self) -> SystemTime {
        self.clock.at(self.snapshot.time)
    }

    /// Creates the data directory for one member of a new cluster that starts with this state.
    /// Afterward, start all members as you would in any new cluster. Restore each of them, because
    /// an empty member that has [attached](Archive::attach) the archive blocks the bootstrap.
    ///
    /// Restoring the first member creates a timeline, whose id is returned. For each other member,
    /// replay [`RecoveryTarget::BeginOf`](crate::RecoveryTarget::BeginOf) with that id. `new` is
    /// the empty state machine with which the replica will be started.
    ///
    /// # Errors
    /// Returns an error if the directory already exists or cannot be created, and in the same cases
    /// as [`branch`](Self::branch).
    pub fn restore(
        &self,
        dir: impl AsRef<Path>,
        member: Restoration,
        new: &M,
    ) -> Result<TimelineId> {
        // Check these first, so that no timeline is created for a restore that cannot succeed.
        let dir = dir.as_ref().to_path_buf();
        let replica = member.replica();
        if dir.exists() {
            return Err(RecoverError::Exists { dir }.into());
        }
        if !member.is_member() {
            return Err(RecoverError::NotAMember { replica, dir }.into());
        }
        let (member, Branch { id, .. }) = self.branch(member, 0, 0)?;
        self.replay.restore_cluster(dir, &member, new)?;
        Ok(id)
    }

    /// Creates or finds the timeline of the new cluster, without creating a data directory. This is
    /// the first half of [`restore`](Self::restore), for applications that create the directory
    /// themselves. They must use the returned restoration, which continues this state's log.
    ///
    /// `revision` is the state machine's current revision. The new timeline's revisions start
    /// `headroom` above all revisions in the archive.
    ///
    /// # Errors
    /// Returns an error in these cases:
    ///
    /// - A request to the store fails.
    /// - Another member has already created a timeline for this cluster, and this state is not its
    ///   starting point.
    /// - This state is the starting point of a timeline for different members.
    pub fn branch(
        &self,
        member: Restoration,
        revision: u64,
        headroom: u64,
    ) -> Result<(Restoration, Branch)> {
        let member = member.after(&self.replay);
        let origin = Origin {
            timeline: self.timeline,
            snapshot: self.snapshot,
            index: self.replay.position().index,
            time: to_unix_nanos(self.time),
            members_hash: member.members_hash(),
            first_member: member.replica(),
            log_start: member.machine_at().0,
        };
        let has_members = |other: &Origin| other.members_hash == origin.members_hash;
        let branch = match &self.started_timeline {
            Some(started) if started.origin.as_ref().is_some_and(has_members) => started.branch(),
            Some(started) => return Err(ArchiveError::MembersMismatch(started.id)),
            None => self.archive.branch(origin, revision, headroom)?,
        };
        Ok((member.cluster_id(branch.id.0), branch))
    }
}
