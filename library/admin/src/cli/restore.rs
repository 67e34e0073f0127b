//! The `restore` command.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use crate::offline::{Backup, Restoration};
use littleraft::disk::{Disk, RealDisk};
use littleraft::raw::{DurableStateMachine, Stager};
use serde_json::json;

use super::backup::{backup_error, verify};
use super::member::parse_member;
use super::output::{Output, progress};
use super::recover::NEXT_STEPS;
use super::staging::Staging;
use super::{Error, STATE_DIR};

/// The arguments of `restore`.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct RestoreArgs {
    /// File that `backup` has written
    backup: PathBuf,
    /// Data directory to create. It must be empty if it exists. That of a group is
    /// DIR/groups/ID/data
    #[arg(long)]
    data_dir: PathBuf,
    /// ID of this replica in the new cluster
    #[arg(long)]
    id: u64,
    /// IDs and peer addresses of the new cluster's initial members. List only this replica, and add
    /// the others later, unless you restore the same backup on each of them
    #[arg(long, required = true, value_name = "ID=HOST:PORT")]
    #[arg(value_delimiter = ',', value_parser = parse_member)]
    members: Vec<(u64, String)>,
    /// Token of the new cluster (`Config::token`) [default: that of the original cluster]
    #[arg(long, value_name = "NAME")]
    cluster_token: Option<String>,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

impl RestoreArgs {
    /// Creates the data directory, and prints the next steps.
    ///
    /// # Errors
    /// Returns an error without changing anything if the backup is truncated or corrupt, if the
    /// directory has data, or if the state machine has a [stager](DurableStateMachine::stager).
    pub(super) fn run(&self) -> Result<(), Error> {
        self.restore(|backup, dir| self.create(backup, dir, None))
    }

    /// Like [`run`](Self::run), but also for a state machine with a stager. `open` creates an empty
    /// one. Its files end up in the default [state directory](littleraft::Builder::state_dir).
    ///
    /// # Errors
    /// Also returns any error from the state machine.
    pub(super) fn run_durable<M: DurableStateMachine>(
        &self,
        open: impl FnOnce(&Path) -> io::Result<M>,
    ) -> Result<(), Error> {
        self.restore(|backup, dir| {
            // The library must create `dir` itself, so the state is moved there afterward.
            let state = dir.with_file_name(STATE_DIR);
            RealDisk.create_dir(&state)?;
            let machine = open(&state)?;
            let cluster = self.create(backup, dir, machine.stager().as_deref())?;
            drop(machine);
            fs::rename(state, dir.join(STATE_DIR))?;
            Ok(cluster)
        })
    }

    fn restore(
        &self,
        fill: impl FnOnce(&Backup, &Path) -> Result<u64, Error>,
    ) -> Result<(), Error> {
        self.check_members()?;
        let backup = verify(&self.backup).map_err(backup_error(&self.backup))?;
        let cluster = Staging::new(&self.data_dir).restore(false, |dir| fill(&backup, dir))?;

        let id = self.id;
        let index = backup.position().index;
        let next_steps = match self.members.len() {
            1 => NEXT_STEPS,
            _ => "Restore the same backup on each other member, and start all of them.",
        };
        let text =
            format!("restored index {index} as replica {id} of cluster {cluster:x}\n{next_steps}");
        let json = json!({"cluster": format!("{cluster:x}"), "id": id, "index": index});
        Output { json: self.json }.print(json, text)
    }

    fn check_members(&self) -> io::Result<()> {
        let (ids, addresses): (BTreeSet<_>, BTreeSet<_>) = self.members.iter().cloned().unzip();
        let text = if !ids.contains(&self.id) {
            format!("--id {} is not listed in --members", self.id)
        } else if ids.len().min(addresses.len()) < self.members.len() {
            "--members lists an ID or an address twice".into()
        } else {
            return Ok(());
        };
        Err(io::Error::new(io::ErrorKind::InvalidInput, text))
    }

    fn create(
        &self,
        backup: &Backup,
        dir: &Path,
        stager: Option<&dyn Stager>,
    ) -> Result<u64, Error> {
        let input = progress("restoring").wrap_read(File::open(&self.backup)?);
        Ok(backup.restore_cluster(input, dir, &self.restoration(backup), stager)?)
    }

    fn restoration(&self, backup: &Backup) -> Restoration {
        let mut restoration = backup.restoration(self.id, self.members.clone());
        if let Some(token) = &self.cluster_token {
            restoration = restoration.cluster_token(token);
        }
        // Several members must derive the same id. A sole one needs no agreement, and a random id
        // rejects the members of an earlier restore of this backup.
        if self.members.len() == 1 {
            restoration = restoration.cluster_id(RandomState::new().hash_one(()));
        }
        restoration
    }
}
