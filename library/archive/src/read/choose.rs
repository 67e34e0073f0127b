//! Finds the history that has a moment, and the snapshot from which it is nearest.

use std::time::{Duration, SystemTime};

use super::Moment;
use crate::Archive;
use crate::error::{ArchiveError, Result};
use crate::history::History;
use crate::names::{HistoryId, SnapshotName};
use crate::segment::End;
use crate::time::{Utc, length, moment, nanos};

/// Two histories that have overlapped, and end within this time, may both be alive. Then neither is the newest.
const ALIVE: Duration = Duration::from_secs(120);

/// A history from which something can be restored.
pub(super) struct Candidate {
    pub id: HistoryId,
    /// Oldest first, and at least one.
    pub snapshots: Vec<SnapshotName>,
    pub end: End,
}

/// The start of a replay.
pub(super) struct Choice {
    pub from: Candidate,
    pub snapshot: SnapshotName,
    /// The history whose beginning is wanted.
    pub begun: Option<History>,
}

impl Archive {
    pub(super) fn choose<M>(&self, wanted: &Moment<M>) -> Result<Choice> {
        let histories = self.bucket.histories()?;
        let find = |id| {
            histories
                .iter()
                .find(|it| it.id == id)
                .ok_or(ArchiveError::NoSuchHistory(id))
        };
        if let Moment::BeginOf(id) = *wanted {
            return self.origin(find(id)?);
        }
        let only = self.only.map(find).transpose()?;
        let cluster = self.cluster.map(|it| ancestor(&histories, it, wanted));
        let mut candidates = Vec::new();
        for history in only.map_or(&histories[..], std::slice::from_ref) {
            if cluster.is_none_or(|it| it == history.cluster) {
                candidates.extend(self.candidate(history.id)?);
            }
        }
        let newest = candidates.iter().max_by_key(|it| it.end.until);
        let newest = newest.ok_or_else(|| ArchiveError::Empty(self.bucket.url.to_string()))?;
        let (hint, began) = (hint(&candidates, newest, wanted), newest.snapshots[0].time);
        // A history whose clock was ahead must not pass for the newest.
        let ended = newest.end.until.min(nanos(SystemTime::now()));
        let alive_until = ended.saturating_sub(length(ALIVE)).max(began.min(ended));
        let mut choices = candidates.into_iter().filter_map(|from| {
            let snapshot = match wanted {
                Moment::Newest if from.end.until >= alive_until => from.newest_snapshot(self.since),
                _ => from.snapshot_for(wanted)?,
            };
            Some(Choice {
                from,
                snapshot,
                begun: None,
            })
        });
        match (choices.next(), choices.next()) {
            (Some(one), Some(other)) => Err(ArchiveError::Ambiguous(one.from.id, other.from.id)),
            (choice, _) => choice.ok_or(ArchiveError::NoSuchMoment(hint)),
        }
    }

    fn origin(&self, begun: &History) -> Result<Choice> {
        let origin = begun
            .origin
            .as_ref()
            .ok_or(ArchiveError::NotRestored(begun.id))?;
        let from = self.candidate(origin.history)?;
        let from = from.filter(|it| it.snapshots.contains(&origin.snapshot));
        let gone = || ArchiveError::NoSuchMoment("the history's origin is no longer kept".into());
        Ok(Choice {
            from: from.ok_or_else(gone)?,
            snapshot: origin.snapshot,
            begun: Some(begun.clone()),
        })
    }

    fn candidate(&self, id: HistoryId) -> Result<Option<Candidate>> {
        // In this order, the end is not before a snapshot, though the group may be writing.
        let mut snapshots = self.bucket.snapshots(id)?;
        snapshots.retain(|it| self.before.is_none_or(|before| *it < before));
        let end = self.bucket.end(id)?.filter(|_| !snapshots.is_empty());
        Ok(end.map(|end| Candidate { id, snapshots, end }))
    }
}

impl Candidate {
    /// Returns the last snapshot before a moment, if the history reaches that moment.
    fn snapshot_for<M>(&self, wanted: &Moment<M>) -> Option<SnapshotName> {
        let mut snapshots = self.snapshots.iter().copied();
        let End {
            until, revision, ..
        } = self.end;
        match *wanted {
            Moment::At(time) if nanos(time) <= until => {
                snapshots.rfind(|it| it.time <= nanos(time))
            }
            Moment::Revision(wanted, _) if wanted <= revision => {
                snapshots.rfind(|it| it.revision <= wanted)
            }
            _ => None,
        }
    }

    /// Returns the newest snapshot. With `since`, it goes back to that time, but not across a gap.
    fn newest_snapshot(&self, since: Option<SystemTime>) -> SnapshotName {
        let mut newest = self.snapshots[self.snapshots.len() - 1];
        for earlier in self.snapshots.iter().rev() {
            if since.is_some_and(|it| nanos(it) < newest.time) && earlier.segment >= self.end.run {
                newest = *earlier;
            }
        }
        newest
    }
}

/// Returns the cluster that stands for this one at a moment: itself, or the one from which it was restored later.
fn ancestor<M>(histories: &[History], mut cluster: u64, wanted: &Moment<M>) -> u64 {
    let is_later = |it: &&History| matches!(*wanted, Moment::At(time) if nanos(time) < it.opened);
    for history in histories.iter().rev().filter(is_later) {
        let origin = (history.origin.as_ref()).filter(|_| history.cluster == cluster);
        let origin = origin.and_then(|it| histories.iter().find(|other| other.id == it.history));
        cluster = origin.map_or(cluster, |it| it.cluster);
    }
    cluster
}

/// Says why no history may have a moment.
fn hint<M>(all: &[Candidate], newest: &Candidate, wanted: &Moment<M>) -> String {
    let oldest = all.iter().map(|it| it.snapshots[0].time).min().unwrap_or(0);
    match *wanted {
        Moment::At(time) if nanos(time) < oldest => {
            format!(
                "'{}' is before its first one, '{}'",
                Utc(time),
                Utc::after(moment(oldest))
            )
        }
        Moment::At(time) if nanos(time) > newest.end.until => {
            let until = Utc(moment(newest.end.until));
            format!(
                "'{}' is after its newest one, '{until}', which you get without --at; a time without a zone is in UTC",
                Utc(time)
            )
        }
        Moment::At(time) => format!("'{}' is between two histories", Utc(time)),
        _ => "no history has this revision".into(),
    }
}
