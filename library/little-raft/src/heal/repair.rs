//! The repair of a stopped member: it asks first, and moves its data aside later.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use little_raft_core::RENEWAL_SILENCE;
use little_raft_wal::{DamagedDirectory, RealDisk};

use super::keeper::DAMAGED;
use super::mark::{Mark, flush_names, now};
use super::{DAY, Damage, HealError, Healing};
use crate::error::StorageError;

/// The folder for a state that differs. It stays until another one takes its place.
const DIFFERING: &str = "differing";
/// The pauses before the repairs of a day grow towards this time.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The group has this many election timeouts to agree. It may have to elect a leader first, and to do so twice.
const PATIENCE: u32 = 3 * RENEWAL_SILENCE;

impl Healing {
    /// Gives up the damaged data of a stopped member. Its next start is that of an empty member, which gets the data from the others.
    ///
    /// The group first commits that this member only learns. Then the data is moved into a folder within the log's directory, where it
    /// stays until the member votes again. This blocks for ten to thirty election timeouts, after the pause of a repeated repair.
    ///
    /// # Errors
    /// If the group needs this member's data, or doesn't answer, or the limit of repairs is reached. The data then stays where it is.
    pub fn repair(&self, damage: &Damage) -> Result<(), HealError> {
        let began = now();
        let mut mark = self.former_mark()?.ok_or(HealError::Alone)?;
        // No replica can start on the old data while this is held.
        let old = DamagedDirectory::read(&RealDisk, &self.log_dir).map_err(StorageError::from)?;
        self.check(&mark, &old, damage)?;
        let pause = self.pause(&mark)?;
        let id = mark.identity.replica;
        tracing::warn!(%id, "{damage}; this member asks its group to go on without its data");
        thread::sleep(pause);
        self.ask_for_renewal(&mark, &old)?;

        let folder = match damage {
            Damage::Differs(_) => DIFFERING.into(),
            _ => format!("{DAMAGED}/{}", began.as_millis()),
        };
        let to = self.log_dir.join(&folder);
        mark.begin_repair(damage.to_string(), began, Some(folder));
        for warning in self.write_mark(&mark) {
            tracing::warn!(%id, "{warning}");
        }
        // The state goes first. A crash must not leave a damaged state with a log that looks new.
        let state = self
            .state
            .iter()
            .filter(|_| !matches!(damage, Damage::Log(_)));
        let log = old.names.iter().map(|name| self.log_dir.join(name));
        move_aside(state.cloned().chain(log), &to)
    }

    fn check(&self, mark: &Mark, old: &DamagedDirectory, damage: &Damage) -> Result<(), HealError> {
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
        let today = mark.repairs.iter();
        let today =
            today.filter(|it| it.old_data.is_some() && now().saturating_sub(it.began) < DAY);
        let count = today.count() as u32;
        if count >= self.repairs_per_day {
            return Err(HealError::TooOften(count));
        }
        let used = f64::from(count) / f64::from(self.repairs_per_day);
        Ok(PAUSE_MAX.mul_f64(used * used))
    }

    fn ask_for_renewal(&self, mark: &Mark, old: &DamagedDirectory) -> Result<(), HealError> {
        let election = mark.members.timing.unwrap_or_default().election;
        let client = self.client(mark.others().map(|member| &member.address[..]));
        // The two differ for a while after each renewal.
        let identities = old.identity.iter().chain([&mark.identity]);
        let directory_ids = identities.map(|it| it.directory_id).collect();
        let renewed = client.renew(&mark.identity, directory_ids, old.last, election * PATIENCE);
        renewed.map_err(HealError::NotRenewed)
    }
}

/// Moves these files and folders into an empty folder, one after the other and durably. Some may be missing.
fn move_aside(paths: impl Iterator<Item = PathBuf>, to: &Path) -> Result<(), HealError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        |source| HealError::NotMoved { path, source }
    };
    unless_missing(fs::remove_dir_all(to)).map_err(failed(to))?;
    let made = DirBuilder::new().recursive(true).mode(0o700).create(to);
    made.map_err(failed(to))?;
    for path in paths {
        let moved = fs::rename(&path, to.join(path.file_name().unwrap_or_default()));
        let moved = moved.and_then(|()| path.parent().map_or(Ok(()), flush_names));
        unless_missing(moved).map_err(failed(&path))?;
    }
    flush_names(to).map_err(failed(to))
}

fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
