//! Moves the corrupt data of a stopped member aside, once the cluster can replace it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use littleraft_core::Identity;
use littleraft_wal::CorruptDirectory;

use super::{CORRUPT_DATA, MemberFile, Peers, RepairError, Repairer};
use crate::corruption::Corruption;
use crate::peer::Demotion;
use crate::storage::open_failed;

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

    /// Makes one attempt to have this member demoted to learner, and then moves its state and its
    /// log aside, so that it starts empty. `old` comes from [`inspect`](Self::inspect), and `now`
    /// is the time since the Unix epoch.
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
        if old.hard_state.diverged_at.is_some() || old.hard_state.is_rolled_back {
            return Err(RepairError::LastCopy);
        }
        self.check_rate(&file, now)?;
        self.demote(&file, old, peers)?;

        let name = format!("{CORRUPT_DATA}/{}", now.as_millis());
        let (cause, to) = (corruption.to_string(), self.log_dir.join(&name));
        self.disk.remove_dir(&to).map_err(not_moved(&to))?;
        self.disk.create_dir(&to).map_err(not_moved(&to))?;
        // The repair counts toward the daily limit only after the move, because a crash during the
        // move makes the next start repeat it.
        self.record_repair(&mut file, &cause, now, None);
        // Move the state first, so that a crash cannot leave it next to an empty log.
        let log = old.names.iter().map(|name| self.log_dir.join(name));
        for path in self.state.iter().cloned().chain(log) {
            self.move_into(&path, &to).map_err(not_moved(&path))?;
        }
        self.record_repair(&mut file, &cause, now, Some(name));
        self.old_data().try_for_each(|dir| self.make_room(&dir))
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
    fn member_file_for(&self, stored: Option<&Identity>) -> Result<MemberFile, RepairError> {
        let is_current =
            |file: &MemberFile| stored.is_none_or(|it| it.cluster == file.identity.cluster);
        self.member_file()?
            .filter(is_current)
            .filter(|file| self.replica.is_none_or(|id| id == file.identity.replica))
            .ok_or(RepairError::Alone)
    }

    fn record_repair(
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

    /// Durably moves a file or directory into `dir`, if it exists.
    fn move_into(&self, path: &Path, dir: &Path) -> io::Result<()> {
        let to = dir.join(path.file_name().unwrap_or_default());
        match self.disk.rename(path, &to) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                self.disk.remove_dir(&sibling(path))?;
                self.disk.rename(path, &sibling(path))?;
            }
            moved => moved?,
        }
        // Sync the new name first, so that a crash cannot lose both names.
        self.disk.sync_dir(dir)?;
        path.parent()
            .map_or(Ok(()), |from| self.disk.sync_dir(from))
    }

    /// Returns the directories in which a repair may have kept old data.
    pub(super) fn old_data(&self) -> impl Iterator<Item = PathBuf> {
        let siblings = self.state.iter().map(|path| sibling(path));
        [self.log_dir.join(CORRUPT_DATA)]
            .into_iter()
            .chain(siblings)
    }

    /// Deletes the old data early if the disk has no room for a second copy. The members that have
    /// committed the demotion have all committed entries.
    fn make_room(&self, old_data: &Path) -> Result<(), RepairError> {
        let (old, free) = (self.bytes_in(old_data), self.disk.free_bytes(old_data));
        if old == 0 || free.is_none_or(|free| free >= old + SPARE_BYTES) {
            return Ok(());
        }
        let path = old_data.display();
        tracing::warn!("deleting {path}, because the disk has no room for two copies");
        self.disk.remove_dir(old_data).map_err(not_moved(old_data))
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

/// Returns the path at which a state is kept if it is on another file system than the log.
fn sibling(state: &Path) -> PathBuf {
    let mut name = state.file_name().unwrap_or_default().to_owned();
    name.push(".before-raft-repair");
    state.with_file_name(name)
}

fn not_moved(path: &Path) -> impl FnOnce(io::Error) -> RepairError {
    let path = path.to_owned();
    |source| RepairError::NotMoved { path, source }
}
