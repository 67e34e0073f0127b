//! Each group writes a history of its own. So what a restored group writes never mixes with what its origin wrote after that moment.

use std::time::SystemTime;

use little_raft::cluster::ReplicaId;
use little_raft_core::codec_struct;

use crate::Archive;
use crate::bucket::Bucket;
use crate::error::{ArchiveError, Result};
use crate::names::{HISTORIES, HistoryId, SnapshotName};
use crate::seal::random;
use crate::time::{moment, nanos};

/// The object with which a history is opened. It never changes, and each segment has a copy.
#[derive(Clone, Debug)]
pub(crate) struct History {
    /// Histories are numbered in the order in which they were opened.
    pub number: u64,
    pub id: HistoryId,
    /// The id of the cluster that writes it.
    pub cluster: u64,
    pub opened: u64,
    /// The revision with which it begins, or zero if that is not known.
    pub revision: u64,
    /// Its origin, if a restore has opened it.
    pub origin: Option<Origin>,
}

/// All that the members of a restored group must have in common.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub history: HistoryId,
    pub snapshot: SnapshotName,
    /// The last entry that was replayed.
    pub index: u64,
    /// The moment that this entry stands for.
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

/// A history that was opened for a restored or recovered group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    /// Its id. The number in it must become the id of the new cluster.
    pub id: HistoryId,
    /// The revision with which the group must go on. It is above those of all other histories.
    pub revision: u64,
}

impl History {
    /// Describes the history that comes after these, for a cluster that gets its id from it.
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
    /// Returns all histories, oldest first. If the record of one is lost, for example to a lifecycle
    /// rule of the bucket, the copy in its last segment is used.
    pub fn histories(&self) -> Result<Vec<History>> {
        let numbers = self.names(HISTORIES, |name| name.parse().ok())?;
        let read = |number| match self.read(&path(number)) {
            Err(ArchiveError::Damaged { object, what }) if what != crate::error::MISSING => {
                let advice = "nobody can tell which history it names; remove it to go on without that history";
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

    /// Returns the histories that have segments but are not among `recorded`.
    fn unrecorded(&self, recorded: &[History]) -> Result<Vec<History>> {
        let folders = self.folders("")?;
        let ids = folders.iter().filter_map(|folder| folder.parse::<HistoryId>().ok());
        let ids = ids.filter(|id| recorded.iter().all(|history| history.id != *id));
        let ends = ids.filter_map(|id| self.end(id).transpose());
        ends.map(|end| Ok(end?.history)).collect()
    }

    /// Opens a history whose revisions begin `headroom` above `revision`, and above those of all other histories.
    pub fn open_history(
        &self,
        origin: Option<Origin>,
        revision: u64,
        headroom: u64,
    ) -> Result<Branch> {
        // Of two who do this at once, only one creates the next number. The other one then sees that history's revision.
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

    /// Fails if another member of the same group has opened the newest history for it, and that group hasn't run yet. Two histories would
    /// make two clusters that refuse each other.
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
    /// Opens a history for a group that is about to be [recovered](little_raft_tools::recover::recover_group). Its revisions begin `headroom` above
    /// `revision`, and above those of all other histories.
    ///
    /// A group without revisions needn't call this. Its [`Archiver`](crate::Archiver) opens a history by itself.
    ///
    /// # Errors
    /// If the store fails, or has another key.
    pub fn open_history(&self, revision: u64, headroom: u64) -> Result<Branch> {
        self.bucket.open_history(None, revision, headroom)
    }
}
