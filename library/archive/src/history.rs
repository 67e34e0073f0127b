//! Timelines. Each cluster writes its own timeline, so that the writes of a restored cluster never
//! mix with later writes of its source cluster.

use std::time::SystemTime;

use little_raft::cluster::ReplicaId;
use little_raft_core::codec_struct;

use crate::Archive;
use crate::bucket::Bucket;
use crate::error::{ArchiveError, Result};
use crate::names::{HISTORIES, HistoryId, SnapshotName};
use crate::seal::random;
use crate::time::{moment, nanos};

/// The record that creates a timeline. It is immutable, and every segment contains a copy.
#[derive(Clone, Debug)]
pub(crate) struct History {
    /// The sequence number, which reflects the order in which timelines were created.
    pub number: u64,
    pub id: HistoryId,
    /// The id of the cluster that writes the timeline.
    pub cluster: u64,
    pub opened: u64,
    /// The initial revision, or 0 if it is unknown.
    pub revision: u64,
    /// The origin, if the timeline was created by a restore.
    pub origin: Option<Origin>,
}

/// The parameters of a restore, which must be the same for all members of the restored cluster.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub history: HistoryId,
    pub snapshot: SnapshotName,
    /// The last entry that was replayed.
    pub index: u64,
    /// The point in time that this entry corresponds to.
    pub time: u64,
    /// A hash of the token and the members.
    pub members: u64,
    /// The member that was restored first.
    pub first: ReplicaId,
}

codec_struct! {
    History { number, id, cluster, opened, revision, origin }
    Origin { history, snapshot, index, time, members, first }
}

/// A new timeline for a restored or recovered cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    /// The id of the timeline, which must also be used as the id of the new cluster.
    pub id: HistoryId,
    /// The revision at which the new cluster must start. It is higher than those of all other
    /// timelines.
    pub revision: u64,
}

impl History {
    /// Returns the record of the timeline that follows `histories`. Its random id is also its
    /// cluster id.
    pub fn after(histories: &[Self]) -> Result<Self> {
        let id = u64::from_le_bytes(random()?);
        Ok(Self {
            number: histories.last().map_or(1, |last| last.number + 1),
            id: HistoryId(id),
            cluster: id,
            opened: nanos(SystemTime::now()),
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
    format!("{HISTORIES}/{number:06}")
}

impl Bucket {
    /// Returns all timelines, oldest first. If a timeline's record is lost, for example to a bucket
    /// lifecycle rule, the copy in its last segment is used.
    pub fn histories(&self) -> Result<Vec<History>> {
        let numbers = self.names(HISTORIES, |name| name.parse().ok())?;
        let read = |number| match self.read(&path(number)) {
            Err(ArchiveError::Damaged { object, what }) if what != crate::error::MISSING => {
                let advice = "its timeline cannot be identified; remove the object to continue without \
                     that timeline";
                Err(ArchiveError::damaged(&object, format!("{what}; {advice}")))
            }
            read => read,
        };
        let (mut histories, mut damaged) = (Vec::new(), Vec::new());
        for number in numbers {
            match read(number) {
                Err(error @ ArchiveError::Damaged { .. }) => damaged.push((number, error)),
                history => histories.push(history?),
            }
        }
        histories.extend(self.unrecorded(&histories)?);
        histories.sort_by_key(|history| (history.number, history.opened));
        let is_lost = |(number, _): &(u64, _)| histories.iter().all(|history| history.number != *number);
        match damaged.into_iter().find(is_lost) {
            Some((_, error)) => Err(error),
            None => Ok(histories),
        }
    }

    /// Returns the timelines that have segments but are not in `recorded`.
    fn unrecorded(&self, recorded: &[History]) -> Result<Vec<History>> {
        let folders = self.folders("")?;
        let ids = folders.iter().filter_map(|folder| folder.parse::<HistoryId>().ok());
        let ids = ids.filter(|id| recorded.iter().all(|history| history.id != *id));
        let ends = ids.filter_map(|id| self.end(id).transpose());
        ends.map(|end| Ok(end?.history)).collect()
    }

    /// Creates a timeline whose revisions start `headroom` above both `revision` and the revisions
    /// of all other timelines.
    pub fn open_history(
        &self,
        origin: Option<Origin>,
        revision: u64,
        headroom: u64,
    ) -> Result<Branch> {
        // If two callers race, only one creates the next number. The other retries, and then sees
        // that timeline's revision.
        loop {
            let (histories, mut highest) = (self.histories()?, revision);
            if let Some(origin) = &origin {
                self.check_first(origin, &histories)?;
            }
            for other in &histories {
                let end = self.end(other.id)?;
                highest = end
                    .map_or(0, |last| last.revision)
                    .max(other.revision)
                    .max(highest);
            }
            let history = History {
                revision: highest.saturating_add(headroom),
                origin: origin.clone(),
                ..History::after(&histories)?
            };
            if self.create(&history.path(), &history)? {
                return Ok(history.branch());
            }
        }
    }

    /// Fails if another member has already created a timeline for the same cluster, and that
    /// cluster has not run yet. Two timelines would result in two clusters that reject each other.
    fn check_first(&self, origin: &Origin, histories: &[History]) -> Result<()> {
        let mut restored = histories
            .iter()
            .filter_map(|history| Some((history.id, history.origin.as_ref()?)));
        match restored.rfind(|(_, other)| other.members == origin.members) {
            Some((id, other)) if other.first != origin.first && self.end(id)?.is_none() => {
                Err(ArchiveError::Opened(id, moment(other.time)))
            }
            _ => Ok(()),
        }
    }
}

impl Archive {
    /// Creates a timeline for a cluster that is about to be
    /// [recovered](little_raft_tools::recover::recover_group). Its revisions start `headroom` above
    /// both `revision` and the revisions of all other timelines.
    ///
    /// A cluster without revisions does not need to call this, because its
    /// [`Archiver`](crate::Archiver) creates a timeline automatically.
    ///
    /// # Errors
    /// Returns an error if a request to the store fails or the key is wrong.
    pub fn open_history(&self, revision: u64, headroom: u64) -> Result<Branch> {
        self.bucket.open_history(None, revision, headroom)
    }
}
