//! Timelines. Each cluster writes its own timeline, so that the writes of a restored cluster never
//! mix with later writes of its source cluster.

use std::time::SystemTime;

use littleraft::internal::to_unix_nanos;
use littleraft::membership::ReplicaId;
use littleraft_core::LogId;
use minicbor::{Decode, Encode};

use crate::bucket::Bucket;
use crate::error::{ArchiveError, Result};
use crate::names::{SnapshotName, TIMELINES_DIR, TimelineId};
use crate::seal::random;

/// The record that creates a timeline. It is immutable, and every segment contains a copy.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Timeline {
    /// The sequence number, which reflects the order in which timelines were created.
    #[n(0)]
    pub number: u64,
    #[n(1)]
    pub id: TimelineId,
    /// The id of the cluster that writes the timeline.
    #[n(2)]
    pub cluster: u64,
    /// The wall-clock time of the timeline's creation, in nanoseconds since the Unix epoch.
    #[n(3)]
    pub created_at: u64,
    /// The initial revision, or 0 if it is unknown.
    #[n(4)]
    pub revision: u64,
    /// The origin, if the timeline was created by a restore.
    #[n(5)]
    pub origin: Option<Origin>,
}

/// The parameters of a restore, which must be the same for all members of the restored cluster.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Origin {
    #[n(0)]
    pub timeline: TimelineId,
    #[n(1)]
    pub snapshot: SnapshotName,
    /// The last entry that was replayed.
    #[n(2)]
    pub index: u64,
    /// The point in time that this entry corresponds to.
    #[n(3)]
    pub time: u64,
    /// A hash of the token and the members.
    #[n(4)]
    pub members_hash: u64,
    /// The member that was restored first.
    #[n(5)]
    pub first_member: ReplicaId,
    /// The position after which the log of the restored cluster starts.
    #[n(6)]
    pub log_start: LogId,
}

/// A new timeline for a restored or recovered cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    /// The id of the timeline, which must also be used as the id of the new cluster.
    pub id: TimelineId,
    /// The revision at which the new cluster must start. It is higher than the revisions of all
    /// other timelines.
    pub revision: u64,
}

impl Timeline {
    /// Returns the record of a new timeline that follows `timelines`. The new timeline has a random
    /// id, which is also used as its cluster id.
    pub fn after(timelines: &[Self]) -> Result<Self> {
        let id = u64::from_le_bytes(random()?);
        Ok(Self {
            number: timelines.last().map_or(1, |last| last.number + 1),
            id: TimelineId(id),
            cluster: id,
            created_at: to_unix_nanos(SystemTime::now()),
            revision: 0,
            origin: None,
        })
    }

    pub fn path(&self) -> String {
        path(self.number)
    }

    pub fn branch(&self) -> Branch {
        let Self { id, revision, .. } = *self;
        Branch { id, revision }
    }
}

fn path(number: u64) -> String {
    format!("{TIMELINES_DIR}/{number:06}")
}

impl Bucket {
    /// Returns all timelines, oldest first. If a timeline's record is missing, for example because
    /// a bucket lifecycle rule deleted it, the copy of the record in the timeline's last segment is
    /// used.
    pub fn timelines(&self) -> Result<Vec<Timeline>> {
        let numbers = self.names(TIMELINES_DIR, |name| name.parse().ok())?;
        let read = |number| match self.read(&path(number)) {
            Err(ArchiveError::Corrupt { object, what }) if what != crate::error::MISSING => {
                let hint = "its timeline cannot be identified; to continue without that timeline's \
                     writes, move the object out of the archive";
                Err(ArchiveError::corrupt(&object, format!("{what}; {hint}")))
            }
            read => read,
        };
        let mut timelines = Vec::new();
        let mut corrupt = Vec::new();
        for number in numbers {
            match read(number) {
                Err(error @ ArchiveError::Corrupt { .. }) => corrupt.push((number, error)),
                timeline => timelines.push(timeline?),
            }
        }
        timelines.extend(self.unrecorded(&timelines)?);
        timelines.sort_by_key(|timeline| (timeline.number, timeline.created_at));
        let is_lost =
            |(number, _): &(u64, _)| timelines.iter().all(|timeline| timeline.number != *number);
        match corrupt.into_iter().find(is_lost) {
            Some((_, error)) => Err(error),
            None => Ok(timelines),
        }
    }

    /// Returns the timelines that have segments but are not in `recorded`.
    fn unrecorded(&self, recorded: &[Timeline]) -> Result<Vec<Timeline>> {
        let dirs = self.dirs("")?;
        let ids = dirs.iter().filter_map(|dir| dir.parse::<TimelineId>().ok());
        let ids = ids.filter(|id| recorded.iter().all(|timeline| timeline.id != *id));
        let ends = ids.filter_map(|id| self.chain_end(id).transpose());
        ends.map(|end| Ok(end?.timeline)).collect()
    }
}
