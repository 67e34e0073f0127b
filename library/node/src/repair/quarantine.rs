//! Moves the corrupt data of a stopped member aside, once the cluster can replace it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use little_raft_core::{Identity, Member};
use little_raft_engine::error::StorageError;
use little_raft_wal::CorruptDirectory;

use super::peers::check_source;
use super::{CORRUPT_DATA, Corruption, DIVERGED, MemberFile, Peers, RepairError, Repairer};
use crate::peer::Demotion;
use crate::storage::open_failed;

/// The subdirectory for a diverged state, which is kept until another one replaces it.
const DIVERGED_DATA: &str = "diverged-data";
/// The free space that the log needs in addition to a second copy of the data.
const SPARE_BYTES: u64 = 64 << 20;
/// The upper limit of the backoff between two repairs.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

impl Repairer {
    /// Locks the log directory of a stopped member, and reads its intact part.
    ///
    /// # Errors
    /// Fails if the member is running, or on an I/O error.
    pub fn inspect(&self) -> Result<CorruptDirectory, RepairError> {
        Ok(CorruptDirectory::read(&*self.disk, &self.log_dir).map_err(open_failed)?)
    }

    /// Makes one attempt to move the corrupt data aside, so that the next start replaces it. `old`
    /// comes from [`inspect`](Self::inspect), and `now` is the time since the Unix epoch.
    ///
    /// A corrupt state requires a complete log, or one other member that has the state. Any other
    /// corruption requires that the cluster commits this member's demotion to learner.
    ///
    /// # Errors
    /// Returns [`RepairError::Waiting`] if the cluster cannot replace the data yet.
    pub fn repair(
        &self,
        old: &CorruptDirectory,
        corruption: &Corruption,
        peers: &dyn Peers,
        now: Duration,
    ) -> Result<(), RepairError> {
        if *corruption == Corruption::WrongCluster {
            let is_reset = old
                .reset_if_empty(&*self.disk, &self.log_dir)
                .map_err(open_failed)?;
            return is_reset.then_some(()).ok_or(RepairError::LastCopy);
        }
        let mut file = self.member_file_for(old.identity.as_ref())?;
        if let (Corruption::Diverged(index), None) = (corruption, self.read_marker(DIVERGED)) {
            self.write_marker(DIVERGED, *index)
                .map_err(StorageError::from)?;
        }
        if old.hard_state.diverged_at.is_some() || old.hard_state.is_rolled_back {
            return Err(RepairError::LastCopy);
        }
        self.check_rate(&file, now)?;
        let state = self.state.iter().cloned();
        let log = old.names.iter().map(|name| self.log_dir.join(name));
        let mut name = format!("{CORRUPT_DATA}/{}", now.as_millis());
        let paths: Vec<PathBuf> = match corruption {
            Corruption::State(_) if old.is_complete => state.collect(),
            Corruption::State(_) => {
                self.find_state(&file, old.base.index, peers)?;
                state.collect()
            }
            Corruption::Log(_) | Corruption::WrongCluster => {
                self.demote(&file, old, peers)?;
                log.collect()
            }
            Corruption::Diverged(_) => {
                self.check_version(&file, peers).or_else(|error| {
                    let current = self.with_current_members(&file, peers);
                    current
                        .and_then(|it| self.check_version(&it, peers).ok())
                        .ok_or(error)
                })?;
                self.demote(&file, old, peers)?;
                name = DIVERGED_DATA.into();
                // Move the state first, so that a crash cannot leave it next to an empty log.
                state
                    .chain(log)
                    .chain([self.log_dir.join(DIVERGED)])
                    .collect()
            }
        };
        let (cause, to) = (corruption.to_string(), self.log_dir.join(&name));
        self.disk.remove_dir(&to).map_err(not_moved(&to))?;
        self.disk.create_dir(&to).map_err(not_moved(&to))?;
        // The repair counts toward the daily limit only after the move, because a crash during the
        // move makes the next start repeat it.
        self.record_repair(&mut file, &cause, now, None);
        for path in &paths {
            self.move_into(path, &to).map_err(not_moved(path))?;
        }
        self.record_repair(&mut file, &cause, now, Some(name));
        self.make_room(&file, &to, peers)
    }

    /// Checks that another member has applied the entry at `index`.
    fn find_state(
        &self,
        file: &MemberFile,
        index: u64,
        peers: &dyn Peers,
    ) -> Result<(), RepairError> {
        self.try_each(file, peers, |_, peer_info| check_source(&peer_info, index))
    }

    fn demote(
        &self,
        file: &MemberFile,
        old: &CorruptDirectory,
        peers: &dyn Peers,
    ) -> Result<(), RepairError> {
        let demotion = Demotion {
            cluster: file.identity.cluster,
            id: file.identity.replica,
            instance: file.members.instance,
            last: old.last,
        };
        self.try_each(file, peers, |peer, peer_info| {
            if !peer_info.has_leader {
                return Err(RepairError::Waiting("it has no leader".into()));
            }
            peers.demote(peer, &demotion)
        })
    }

    /// Returns the member file, unless it describes another member, or the cluster from before a
    /// recovery or a restore.
    pub(super) fn member_file_for(
        &self,
        stored: Option<&Identity>,
    ) -> Result<MemberFile, RepairError> {
        let is_current =
            |file: &MemberFile| stored.is_none_or(|it| it.cluster == file.identity.cluster);
        self.member_file()?
            .filter(is_current)
            .filter(|file| self.replica.is_none_or(|id| id == file.identity.replica))
            .ok_or(RepairError::Alone)
    }

    pub(super) fn record_repair(
        &self,
        file: &mut MemberFile,
        cause: &str,
        now: Duration,
        old_data: Option<String>,
    ) {
        file.begin_repair(cause.into(), now, old_data);
        for warning in self.write_member_file(file) {
            tracing::warn!(id = %file.identity.replica, "{warning}");
        }
    }

    /// Enforces the daily limit, and the backoff after the previous repair. With the default limit,
    /// the backoff is 7 seconds after the first repair and 27 seconds after the second.
    fn check_rate(&self, file: &MemberFile, now: Duration) -> Result<(), RepairError> {
        let count = file.recent_repairs(now).count() as u32;
        if count >= self.options.repairs_per_day {
            return Err(RepairError::TooOften(count));
        }
        let used = f64::from(count) / f64::from(self.options.repairs_per_day);
        let backoff = BACKOFF_MAX.mul_f64(used * used);
        if file
            .recent_repairs(now)
            .any(|it| now.abs_diff(it.started_at) < backoff)
        {
            let text = format!("the previous repair was less than {backoff:.0?} ago");
            return Err(RepairError::Waiting(text));
        }
        Ok(())
    }

    /// Checks that the peers that run this member's version form a majority.
    fn check_version(&self, file: &MemberFile, peers: &dyn Peers) -> Result<(), RepairError> {
        let (mut same, mut unreachable) = (Vec::new(), Vec::new());
        for peer in file.others() {
            match file.peer_info(peers, peer) {
                Ok(peer_info) => {
                    same.extend((peer_info.version == self.version).then_some(peer.id))
                }
                Err(RepairError::Waiting(_)) => unreachable.push(peer.id),
                Err(error) => return Err(error),
            }
        }
        if file.members.has_quorum(|id| same.contains(&id)) {
            Ok(())
        } else if file
            .members
            .has_quorum(|id| same.contains(&id) || unreachable.contains(&id))
        {
            Err(RepairError::Waiting("no majority is reachable".into()))
        } else {
            Err(RepairError::VersionMismatch(self.version.clone()))
        }
    }

    /// Durably moves a file or directory into `dir`, if it exists.
    fn move_into(&self, path: &Path, dir: &Path) -> io::Result<()> {
        let to = dir.join(path.file_name().unwrap_or_default());
        match self.disk.rename(path, &to) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            // The state is on another file system, so it stays there until an operator deletes it.
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                let beside = path.with_extension(dir.file_name().unwrap_or_default());
                self.disk.remove_dir(&beside)?;
                self.disk.rename(path, &beside)?;
                tracing::warn!(
                    "moved the old state to {}; delete it after the repair",
                    beside.display()
                );
            }
            moved => moved?,
        }
        // Sync the new name first, so that a crash cannot lose both names.
        self.disk.sync_dir(dir)?;
        path.parent()
            .map_or(Ok(()), |from| self.disk.sync_dir(from))
    }

    /// Deletes the old data early if the disk has no room for a second copy, provided that two
    /// other full replicas are caught up. In a cluster with a witness, one is enough.
    pub(super) fn make_room(
        &self,
        file: &MemberFile,
        old_data: &Path,
        peers: &dyn Peers,
    ) -> Result<(), RepairError> {
        let (free, old) = (self.disk.free_bytes(&self.log_dir), self.bytes_in(old_data));
        let is_too_small = old > 0 && free.is_some_and(|free| free < old + SPARE_BYTES);
        let current = is_too_small.then(|| self.with_current_members(file, peers));
        let Some(file) = current.flatten() else {
            return Ok(());
        };
        let has_witness = file.others().any(|peer| peer.witness);
        let needed = if has_witness { 1 } else { 2 };
        let has_copy = |peer: &&Member| {
            file.peer_info(peers, peer).is_ok() && file.committed_members(peers, peer).is_some()
        };
        if file.full_others().filter(has_copy).count() >= needed {
            let (id, path) = (file.identity.replica, old_data.display());
            tracing::warn!(%id, "deleting {path}, because the disk has no room for two copies");
            self.disk
                .remove_dir(old_data)
                .map_err(not_moved(old_data))?;
        }
        Ok(())
    }

    /// Returns the size of a file, or the total size of the files in a directory.
    fn bytes_in(&self, path: &Path) -> u64 {
        if let Ok(file) = self.disk.open(path) {
            return file.length().unwrap_or(0);
        }
        let names = self.disk.list(path).unwrap_or_default();
        names
            .iter()
            .map(|name| self.bytes_in(&path.join(name)))
            .sum()
    }
}

fn not_moved(path: &Path) -> impl FnOnce(io::Error) -> RepairError {
    let path = path.to_owned();
    |source| RepairError::NotMoved { path, source }
}
