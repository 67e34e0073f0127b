//! A state machine at a moment of its past, and the new group that begins there.

use std::path::Path;
use std::time::SystemTime;

use little_raft::raw::RawStateMachine;
use little_raft_tools::RecoverError;
use little_raft_tools::replay::Replay;
use little_raft_tools::restore::Restoration;

use crate::bucket::Bucket;
use crate::clock::WallClock;
use crate::error::{ArchiveError, Result};
use crate::history::{Branch, History, Origin};
use crate::names::{HistoryId, SnapshotName};
use crate::time::nanos;

/// A state machine at a moment of its past.
pub struct Past<M> {
    /// The history that has the moment.
    pub history: HistoryId,
    /// The moment, by the leader's wall clock.
    pub time: SystemTime,
    pub(super) replay: Replay<M>,
    pub(crate) snapshot: SnapshotName,
    pub(super) clock: WallClock,
    /// The history that begins with this moment, if that was asked for.
    pub(super) begun: Option<History>,
    pub(super) bucket: Bucket,
}

impl<M: RawStateMachine> Past<M> {
    /// The state machine.
    pub fn machine(&self) -> &M {
        self.replay.machine()
    }

    /// The time of the snapshot. The machine has applied each command from then on.
    pub fn replayed_since(&self) -> SystemTime {
        self.clock.at(self.snapshot.time)
    }

    /// Makes the data directory of one member of a new group that begins with this state. Then start the replica as that of any new group.
    ///
    /// The first member opens a history, whose id is returned. Replay [`Moment::BeginOf`](crate::Moment::BeginOf) that id for each other
    /// member. `new` is the empty machine with which the replica will be started.
    ///
    /// # Errors
    /// Those of [`branch`](Self::branch), and if the directory exists or can't be made.
    pub fn restore(
        &self,
        dir: impl AsRef<Path>,
        member: Restoration,
        new: &M,
    ) -> Result<HistoryId> {
        // No history is opened for a directory that can't be made.
        let (dir, replica) = (dir.as_ref().to_path_buf(), member.replica());
        if dir.exists() {
            return Err(RecoverError::Exists { dir }.into());
        }
        if !member.is_member() {
            return Err(RecoverError::NotAMember { replica, dir }.into());
        }
        let Branch { id, .. } = self.branch(&member, 0, 0)?;
        self.replay
            .restore_group(dir, &member.cluster_id(id.0), new)?;
        Ok(id)
    }

    /// Does only the first half of [`restore`](Self::restore): it opens the new group's history, or finds it. This is for a program that makes
    /// the directory itself. The machine has `revision`, and the new revisions begin `headroom` above all that the archive has.
    ///
    /// # Errors
    /// If the store fails. If another member has opened a history for this group already, and this is not its beginning. If this is the
    /// beginning of a history for other members.
    pub fn branch(&self, member: &Restoration, revision: u64, headroom: u64) -> Result<Branch> {
        let members = member.members_hash();
        match &self.begun {
            Some(begun)
                if begun
                    .origin
                    .as_ref()
                    .is_some_and(|origin| origin.members == members) =>
            {
                Ok(begun.branch())
            }
            Some(begun) => Err(ArchiveError::OtherMembers(begun.id)),
            None => {
                let origin = Origin {
                    history: self.history,
                    snapshot: self.snapshot,
                    index: self.replay.position().index,
                    time: nanos(self.time),
                    members,
                    first: member.replica(),
                };
                match self.bucket.is_read_only {
                    true => self.bucket.derive_branch(&origin, revision, headroom),
                    false => self.bucket.open_history(Some(origin), revision, headroom),
                }
            }
        }
    }
}
