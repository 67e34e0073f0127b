//! The repair of a stopped member: it asks first, and moves its data aside later.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use std::time::Duration;

use little_raft_wal::{CorruptDirectory, Disk, RealDisk};

use super::keeper::DAMAGED;
use super::mark::{Mark, flush_names, now};

use super::error::HealError;
use super::{Damage, Healing};
use crate::builtin::open_failed;

/// The folder for a state that differs. It stays until another one takes its place.
const DIFFERING: &str = "differing";
/// The room that a member needs beside a second copy of its data, for its log to go on.
const SPARE_BYTES: u64 = 64 << 20;
/// The pauses before the repairs of a day grow towards this time.
const PAUSE_MAX: Duration = Duration::from_secs(60);

impl Healing {
    /// Gives up the damaged data of a stopped member. Its next start gets that data from the others.
    ///
    /// For a damaged state, it is enough that one other member has the state. The log stays, and the member keeps its vote. For other
    /// damage, the group first commits that this member only learns. That takes ten election timeouts. Both waits end after thirty
    /// election timeouts.
    ///
    /// The data is moved into a folder within the log's directory, where it stays until the member is whole. It is removed at once only if
    /// the disk has no room for a second copy, and two other full replicas have everything (in a group with a witness: one).
    ///
    /// # Errors
    /// If the group needs this member's data, or doesn't answer, or the limit of repairs is reached. The data then stays where it is.
    pub fn repair(&self, damage: &Damage) -> Result<(), HealError> {
        let began = now();
        let mut mark = self.former_mark()?.ok_or(HealError::Alone)?;
        // No replica can start on the old data while this is held.
        let old = CorruptDirectory::read(&RealDisk, &self.log_dir).map_err(open_failed)?;
        self.check(&mark, &old, damage)?;
        let pause = self.pause(&mark)?;
        let id = mark.identity.replica;
        tracing::warn!(%id, "{damage}; this member asks its group for the data");
        if self.interrupt.wait(pause) {
            return Err(HealError::Interrupted);
        }
        match damage {
            Damage::State(_) => self.await_other_state(&mark, &old)?,
            Damage::Log(_) | Damage::Differs(_) => self.ask_for_renewal(&mark, &old)?,
        }

        let folder = match damage {
            Damage::Differs(_) => DIFFERING.into(),
            _ => format!("{DAMAGED}/{}", began.as_millis()),
        };
        let to = self.log_dir.join(&folder);
        mark.begin_repair(damage.to_string(), began, Some(folder));
        let created = RealDisk.create_dir(&self.log_dir);
        created.map_err(not_moved(&self.log_dir))?;
        self.write_mark_or_warn(&mark);
        move_aside(self.given_up(&old, damage), &to)?;
        self.make_room(&mark, &to)
    }

    pub(super) fn write_mark_or_warn(&self, mark: &Mark) {
        for warning in self.write_mark(mark) {
            tracing::warn!(id = %mark.identity.replica, "{warning}");
        }
    }

    /// Returns the files and folders that this damage makes useless, in the order in which they are moved.
    fn given_up(&self, old: &CorruptDirectory, damage: &Damage) -> Vec<PathBuf> {
        let state = self.state.iter().cloned();
        let log = old.names.iter().map(|name| self.log_dir.join(name));
        match damage {
            Damage::Log(_) => log.collect(),
            Damage::State(_) => state.collect(),
            // The state goes first. A crash must not leave it with a log that looks new.
            Damage::Differs(_) => state.chain(log).collect(),
        }
    }

    /// Removes the old data if the new data would not fit beside it, and the others have enough copies.
    pub(super) fn make_room(&self, mark: &Mark, old_data: &Path) -> Result<(), HealError> {
        let (free, old) = (RealDisk.free_bytes(&self.log_dir), bytes_in(old_data));
        let is_too_small = old > 0 && free.is_some_and(|free| free < old + SPARE_BYTES);
        if is_too_small && self.have_others_everything(mark) {
            let (id, path) = (mark.identity.replica, old_data.display());
            tracing::warn!(%id, "the disk has no room for two copies, and the others have everything; {path} is removed");
            fs::remove_dir_all(old_data).map_err(not_moved(old_data))?;
        }
        Ok(())
    }

    fn check(&self, mark: &Mark, old: &CorruptDirectory, damage: &Damage) -> Result<(), HealError> {
        let cluster = mark.identity.cluster;
        // The directory was recovered or restored since, and the marked members are those of the lost group.
        if old
            .identity
            .as_ref()
            .is_some_and(|it| it.cluster != cluster)
        {
            return Err(HealError::Alone);
        }
        if old.hard_state.diverged_at.is_some() {
            return Err(HealError::LastCopy);
        }
        let differs = matches!(damage, Damage::Differs(_));
        if differs && !self.has_majority_this_version(mark) {
            return Err(HealError::OtherVersion(self.version.clone()));
        }
        Ok(())
    }

    /// Returns the pause before this repair: none before the first of a day, and with the usual limit 7 and 27 seconds before the others.
    fn pause(&self, mark: &Mark) -> Result<Duration, HealError> {
        let count = mark.repairs_of_day(now()).count() as u32;
        if count >= self.options.repairs_per_day {
            return Err(HealError::TooOften(count));
        }
        let used = f64::from(count) / f64::from(self.options.repairs_per_day);
        Ok(PAUSE_MAX.mul_f64(used * used))
    }

    fn await_other_state(&self, mark: &Mark, old: &CorruptDirectory) -> Result<(), HealError> {
        let text = format!("none answers that has applied entry {}", old.base.index);
        self.patiently(mark, || {
            if self.has_other_state(mark, old.base.index) {
                Ok(())
            } else {
                Err(HealError::NoState(text.clone()))
            }
        })
    }

    fn ask_for_renewal(&self, mark: &Mark, old: &CorruptDirectory) -> Result<(), HealError> {
        let client = self.client(mark.others());
        // The two differ for a while after each renewal.
        let identities = old.identity.iter().chain([&mark.identity]);
        let directory_ids = identities.map(|it| it.directory_id).collect();
        let renewed = client.renew(&mark.identity, directory_ids, old.last, mark.patience());
        renewed.map_err(HealError::NotRenewed)
    }
}

/// Moves these files and folders into an empty folder, one after the other and durably. Some may be missing.
fn move_aside(paths: Vec<PathBuf>, to: &Path) -> Result<(), HealError> {
    unless_missing(fs::remove_dir_all(to)).map_err(not_moved(to))?;
    let made = DirBuilder::new().recursive(true).mode(0o700).create(to);
    made.map_err(not_moved(to))?;
    for path in paths {
        let moved = fs::rename(&path, to.join(path.file_name().unwrap_or_default()));
        let moved = moved.and_then(|()| path.parent().map_or(Ok(()), flush_names));
        unless_missing(moved).map_err(not_moved(&path))?;
    }
    flush_names(to).map_err(not_moved(to))
}

fn not_moved(path: &Path) -> impl FnOnce(io::Error) -> HealError {
    let path = path.to_owned();
    |source| HealError::NotMoved { path, source }
}

/// Returns the size of a file, or of all files in a folder.
fn bytes_in(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(names) => names.flatten().map(|it| bytes_in(&it.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |it| it.len()),
    }
}

fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
