//! Moves the corrupt data of a stopped member aside, once the cluster can replace it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use littleraft_core::ReplicaId;
use littleraft_wal::CorruptDirectory;

use super::member_file::{MemberFile, RepairRecord};
use super::{CORRUPT_DATA, DEFAULT_STATE_DIR, RepairError, Repairer};
use crate::storage::open_failed;

/// The name prefix of each repair's directory in [`CORRUPT_DATA`].
const REPAIR_PREFIX: &str = "raft-repair-";
/// The free space that the log needs in addition to a second copy of the data.
const SPARE_BYTES: u64 = 64 << 20;
/// The upper limit of the backoff between two repairs.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

impl Repairer {
    /// Locks the data directory of a stopped member, and reads its intact part.
    ///
    /// # Errors
    /// Fails if the member is running, if the directory has another format, or on an I/O error.
    pub fn inspect(&self) -> Result<CorruptDirectory, RepairError> {
        Ok(CorruptDirectory::read(&*self.disk, &self.dir).map_err(open_failed)?)
    }

    /// Returns the member file, unless it describes a member other than `id`, or the cluster from
    /// before a recovery or a restore.
    ///
    /// # Errors
    /// Fails if there is no such file, or if the directory may have the last copy of some entries.
    pub(crate) fn check_repair(
        &self,
        id: ReplicaId,
        old: &CorruptDirectory,
    ) -> Result<MemberFile, RepairError> {
        // A leader has been seen that lacks committed entries of this log.
        if old.hard_state.diverged_at.is_some() {
            return Err(RepairError::LastCopy);
        }
        let joined = old.identity.filter(|stored| stored.joined_cluster().is_some());
        let is_current = |file: &MemberFile| {
            let expected = (file.identity.cluster, file.identity.replica);
            file.identity.replica == id
                && joined.is_none_or(|stored| (stored.cluster, stored.replica) == expected)
        };
        self.member_file()?.filter(is_current).ok_or(RepairError::Alone)
    }

    /// Moves the state and the log aside, so that the member starts empty. A leader must have
    /// admitted its new directory. `now` is the time since the Unix epoch.
    pub(crate) fn quarantine(
        &self,
        old: &CorruptDirectory,
        cause: &str,
        mut file: MemberFile,
        now: Duration,
    ) -> Result<(), RepairError> {
        let name = format!("{CORRUPT_DATA}/{REPAIR_PREFIX}{}", now.as_millis());
        let to = self.dir.join(&name);
        self.disk.remove_dir(&to).map_err(not_moved(&to))?;
        self.disk.create_dir(&to).map_err(not_moved(&to))?;
        // A record without old data does not count toward the daily limit, because a crash during
        // the move makes the next start repeat it.
        self.record_repair(&mut file, cause, now, None);
        // Move the state first, so that a crash cannot leave it next to an empty log.
        if let Some(state) = &self.state {
            self.move_state(state, &to, now).map_err(not_moved(state))?;
        }
        for name in &old.names {
            let path = self.dir.join(name);
            self.move_to(&path, &to.join(name)).map_err(not_moved(&path))?;
        }
        self.record_repair(&mut file, cause, now, Some(name));
        self.old_data().try_for_each(|dir| self.make_room(&dir))
    }

    /// A directory that the application has chosen may have other files too, so it gets a name
    /// that no repair deletes.
    fn move_state(&self, state: &Path, old_data: &Path, now: Duration) -> io::Result<()> {
        if *state == self.dir.join(DEFAULT_STATE_DIR) {
            return self.move_to(state, &old_data.join(DEFAULT_STATE_DIR));
        }
        let mut kept = sibling(state).into_os_string();
        kept.push(format!("-{}", now.as_millis()));
        self.move_to(state, kept.as_ref())?;
        tracing::warn!(
            "moved the old state directory to {}; delete it once the repair has finished, unless \
             it has other files of yours",
            kept.display()
        );
        Ok(())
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

    /// Enforces the daily limit, and returns the rest of the backoff after the previous repair.
    /// With a limit of three, which is the default of `Config`, that is 7 seconds after the first
    /// repair and 27 seconds after the second.
    pub(crate) fn check_rate(
        &self,
        file: &MemberFile,
        now: Duration,
    ) -> Result<Duration, RepairError> {
        let count = file.recent_repairs(now).count() as u32;
        if count >= self.repairs_per_day {
            return Err(RepairError::TooOften(count));
        }
        let used = f64::from(count) / f64::from(self.repairs_per_day);
        let backoff = BACKOFF_MAX.mul_f64(used * used);
        let rest = |repair: &RepairRecord| backoff.saturating_sub(now.abs_diff(repair.started_at));
        Ok(file.recent_repairs(now).map(rest).max().unwrap_or_default())
    }

    /// Durably moves a file or directory, if it exists.
    fn move_to(&self, path: &Path, to: &Path) -> io::Result<()> {
        let dir = to.parent().unwrap_or(to);
        self.disk.create_dir(dir)?;
        match self.disk.rename(path, to) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                self.disk.remove_dir(&sibling(path))?;
                self.disk.rename(path, &sibling(path))?;
            }
            moved => moved?,
        }
        // Sync the new name first, so that a crash cannot lose both names.
        self.disk.sync_dir(dir)?;
        path.parent().map_or(Ok(()), |from| self.disk.sync_dir(from))
    }

    /// Returns the directories in which a repair may have kept old data.
    pub(crate) fn old_data(&self) -> impl Iterator<Item = PathBuf> {
        let state = self.state.as_ref().map(|_| sibling(&self.dir.join(DEFAULT_STATE_DIR)));
        [self.dir.join(CORRUPT_DATA)].into_iter().chain(state)
    }

    /// Deletes one of these directories, except for any files that no repair has put there.
    pub(crate) fn delete_old_data(&self, dir: &Path) -> io::Result<()> {
        let names = match self.disk.list(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            names => names?,
        };
        let is_own = |name: &&String| name.starts_with(REPAIR_PREFIX);
        if !dir.ends_with(CORRUPT_DATA) || names.iter().all(|name| is_own(&name)) {
            return self.disk.remove_dir(dir);
        }
        for name in names.iter().filter(is_own) {
            self.disk.remove_dir(&dir.join(name))?;
        }
        Ok(())
    }

    /// Deletes the old data early if the disk has no room for a second copy. The leader that has
    /// admitted the new directory has all committed entries.
    fn make_room(&self, old_data: &Path) -> Result<(), RepairError> {
        let old = self.bytes_in(old_data);
        let free = self.disk.free_bytes(old_data);
        if old == 0 || free.is_none_or(|free| free >= old + SPARE_BYTES) {
            return Ok(());
        }
        let path = old_data.display();
        tracing::warn!("deleting {path}, because the disk has no room for two copies");
        self.delete_old_data(old_data).map_err(not_moved(old_data))
    }

    /// Returns the size of a file, or the total size of the files in a directory.
    fn bytes_in(&self, path: &Path) -> u64 {
        if let Ok(file) = self.disk.open(path) {
            return file.length().unwrap_or(0);
        }
        let names = self.disk.list(path).unwrap_or_default();
        names.iter().map(|name| self.bytes_in(&path.join(name))).sum()
    }
}

/// Returns the path at which a state is kept if it cannot be moved into the data directory.
fn sibling(state: &Path) -> PathBuf {
    let mut name = state.file_name().unwrap_or_default().to_owned();
    name.push(".before-raft-repair");
    state.with_file_name(name)
}

fn not_moved(path: &Path) -> impl FnOnce(io::Error) -> RepairError {
    let path = path.to_owned();
    |source| RepairError::NotMoved { path, source }
}
