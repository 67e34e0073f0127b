//! `restore --host-dir`, which restores groups.
//!
//! Each group is written to `restored/ID` in the directory of its host. The host installs it when
//! it starts, or within a second if it is running.

use std::collections::BTreeMap;
use std::path::{self, Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use littleraft::disk::{Disk, RealDisk};

use super::Error;
use super::groups::{FAILURES, file_name};
use super::placement::{Members, Placement};
use super::work_dir::WorkDir;
use crate::offline::preserve_owner;

/// The time within which a running host stops the old replica, and installs the restored one.
const PICKUP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What the operator has requested.
pub(super) struct HostRestore<'a> {
    /// A directory with all groups, or the file of one.
    pub backup: &'a Path,
    pub dir: &'a Path,
    pub id: u64,
    pub hosts: &'a [(u64, String)],
    pub group: Option<u64>,
}

/// One group that this host restores.
pub(super) struct Step {
    pub group: u64,
    pub backup: PathBuf,
    pub members: Members,
}

impl HostRestore<'_> {
    /// Returns the groups that this host restores, without changing anything.
    pub(super) fn plan(&self) -> Result<Vec<Step>, Error> {
        let Some(group) = self.group else {
            self.check_new_host()?;
            let steps = self.steps()?.into_values();
            return Ok(steps.filter(|step| step.members.full().any(|id| id == self.id)).collect());
        };
        let step = if self.backup.is_dir() {
            self.steps()?
                .remove(&group)
                .ok_or_else(|| invalid(format!("the backup has no group {group}")))?
        } else {
            Step { group, backup: self.backup.into(), members: Members::voters(self.hosts.into()) }
        };
        // The other members start empty, and only the founder can supply the state.
        match step.members.founder() {
            Some(founder) if founder != self.id => Err(invalid(format!(
                "restore group {group} on host {founder}, its voter with the lowest ID"
            ))),
            _ => Ok(vec![step]),
        }
    }

    /// Lets `fill` create a data directory, and passes that to the host once it is complete.
    pub(super) fn stage(
        &self,
        group: u64,
        old_cluster: u64,
        fill: impl FnOnce(&Path) -> Result<u64, Error>,
    ) -> Result<(), Error> {
        let restored = self.dir.join("restored");
        preserve_owner(&restored, || RealDisk.create_dir(&restored))?;
        let work_dir = WorkDir::temporary(&restored)?;
        let [staged, earlier] = ["new", "earlier"].map(|name| work_dir.path().join(name));
        preserve_owner(&restored, || -> Result<(), Error> {
            RealDisk.create_dir(&staged)?;
            fill(&staged.join("data"))?;
            if self.group.is_some() {
                RealDisk.replace_file(&staged.join("replaces"), &old_cluster.to_le_bytes())?;
            }
            Ok([staged.join("data"), staged.clone()]
                .iter()
                .try_for_each(|dir| RealDisk.sync_dir(dir))?)
        })?;
        let target = restored.join(group.to_string());
        // A repeated command replaces its own output.
        if target.try_exists()? {
            fs::rename(&target, earlier)?;
        }
        fs::rename(staged, target)?;
        Ok(RealDisk.sync_dir(&restored)?)
    }

    /// Passes the ids of the deleted groups to a new host, so that it never creates them again.
    pub(super) fn stage_deletions(&self) -> Result<(), Error> {
        let deleted = Placement::load(self.backup)?.deleted;
        let text: String = deleted.iter().map(|group| format!("{group}\n")).collect();
        let restored = path::absolute(self.dir)?.join("restored");
        let file = restored.join("deleted");
        preserve_owner(&restored, || RealDisk.create_dir(&restored))?;
        Ok(preserve_owner(&restored, || RealDisk.replace_file(&file, text.as_bytes()))?)
    }

    /// Returns whether a running host has taken the group, so that the old one has stopped.
    pub(super) fn await_host(&self, group: u64) -> bool {
        let staged = self.dir.join("restored").join(group.to_string());
        let deadline = Instant::now() + PICKUP_TIMEOUT;
        while staged.exists() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        !staged.exists()
    }

    fn steps(&self) -> Result<BTreeMap<u64, Step>, Error> {
        let placement = self.placement()?;
        let step = |&group: &u64| {
            let members = placement.members(group, self.hosts);
            (group, Step { group, backup: self.backup.join(file_name(group)), members })
        };
        Ok(placement.voters.keys().map(step).collect())
    }

    fn placement(&self) -> Result<Placement, Error> {
        if self.backup.is_file() {
            return Err(invalid(
                "the backup is a single file, so choose its group with --group".into(),
            ));
        }
        if let Ok(reasons) = fs::read_to_string(self.backup.join(FAILURES)) {
            eprintln!("warning: the backup may lack groups ({reasons})");
        }
        Placement::load(self.backup)
    }

    /// One command must not roll back every group of a working host.
    fn check_new_host(&self) -> Result<(), Error> {
        let is_used =
            |name| fs::read_dir(self.dir.join(name)).is_ok_and(|mut all| all.next().is_some());
        if is_used("groups") || is_used("removed") {
            return Err(invalid(format!(
                "{} already has groups; restore one of them with --group, or stop all hosts and \
                 move their directories aside",
                self.dir.display()
            )));
        }
        Ok(())
    }
}

fn invalid(text: String) -> Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("{text}; nothing was changed")).into()
}
