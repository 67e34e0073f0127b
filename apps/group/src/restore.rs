//! A new group begins at a moment of an archive. Each of its replicas is restored by itself.

use std::env;
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use little_raft_archive::args::{AccessArgs, MomentArgs};
use little_raft_archive::{HistoryId, Moment, WorkDir};
use little_raft_tools::restore::Restoration;

use crate::options::{ALONE, member};
use crate::replay::{ReplayError, Replayed, Restorable};
use crate::unfinished::{Unfinished, check_unused};

/// The options of the command `restore`.
#[derive(clap::Args, Clone, Debug)]
pub struct RestoreOptions {
    /// The archive, as given to `serve`
    pub url: String,
    /// The moment
    #[command(flatten)]
    pub moment: MomentArgs,
    /// The history that the restore of the first replica has printed. The others get it in place of a moment
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "at_cluster_time", "from_history"])]
    pub history: Option<HistoryId>,
    /// Whether to write the data directory and the archive
    #[command(flatten)]
    pub access: AccessArgs,
    /// Restore the rest if a part of the state is damaged in the archive. That part stays damaged
    #[arg(long)]
    pub allow_damage: bool,
    /// The number of this replica in the new group
    #[arg(long, default_value_t = 1)]
    pub id: u64,
    /// All replicas of the new group. `serve` must get the same
    #[arg(long, value_delimiter = ',', value_parser = member, default_value = ALONE)]
    pub members: Vec<(u64, String)>,
    /// The directory for the data of this replica. It must be new or empty
    #[arg(long, required_unless_present = "dry_run")]
    pub data_dir: Option<PathBuf>,
}

impl RestoreOptions {
    /// Makes the data directory of one replica, and says what to do next.
    ///
    /// # Errors
    /// If the moment can't be restored, or the directory can't be made. No replica starts with a part of the data then.
    pub fn run<M: Restorable>(&self) -> Result<(), Box<dyn Error>> {
        crate::show_warnings();
        if let Some(data_dir) = self.data_dir.as_ref().filter(|_| !self.access.dry_run) {
            let (moment, history) = self.restore::<M>(data_dir)?;
            self.tell(&moment, history);
            return Ok(());
        }
        let scratch = match &self.data_dir {
            Some(data_dir) => {
                check_unused(data_dir)?;
                WorkDir::near(data_dir)
            }
            None => WorkDir::temporary(&env::temp_dir()),
        };
        let scratch = scratch.map_err(ReplayError::Directory)?;
        println!("{} can be restored", self.restore::<M>(scratch.path())?.0);
        Ok(())
    }

    /// Fills a data directory. Returns the restored point in time, and the new history.
    fn restore<M: Restorable>(
        &self,
        data_dir: &Path,
    ) -> Result<(String, HistoryId), Box<dyn Error>> {
        let (member, unfinished) = (self.member::<M>()?, Unfinished::begin(data_dir)?);
        let replayed = self.replay::<M>(unfinished.path())?;
        let new = M::create(&unfinished.machine_dir()?)?;
        let history = replayed.past.restore(unfinished.log_dir(), member, &new)?;
        let moment = replayed.to_string();
        drop((replayed, new));
        unfinished.finish()?;
        Ok((moment, history))
    }

    fn member<M: Restorable>(&self) -> Result<Restoration, String> {
        if !self.members.iter().any(|(id, _)| *id == self.id) {
            return Err(format!("--id {} is not among --members", self.id));
        }
        Ok(Restoration::new(self.id, self.members.clone(), "").cluster_token(M::GROUP))
    }

    fn replay<M: Restorable>(&self, parent: &Path) -> Result<Replayed<M>, Box<dyn Error>> {
        let archive = self.moment.open(&self.url)?;
        let archive = self.access.apply(archive, self.history.is_none())?;
        let moment = self.history.map_or(self.moment.moment(), Moment::BeginOf);
        match Replayed::new(&archive, moment, parent, |machine| self.check(machine)) {
            Err(error @ ReplayError::Damaged(_)) => {
                Err(format!("{error}, or restore the rest with --allow-damage").into())
            }
            replayed => Ok(replayed?),
        }
    }

    fn check(&self, machine: &impl Restorable) -> io::Result<()> {
        match machine.check() {
            Err(damage) if self.allow_damage && damage.kind() == io::ErrorKind::InvalidData => {
                eprintln!("warning: {damage}");
                Ok(())
            }
            checked => checked,
        }
    }

    fn tell(&self, moment: &str, history: HistoryId) {
        println!("replica {} is restored to {moment}", self.id);
        if self.history.is_none() && self.members.len() > 1 {
            match self.access.read_only {
                true => println!(
                    "Restore each other replica with --read-only and the same point in time. All must print the cluster id {history}."
                ),
                false => println!(
                    "Restore each other replica with --history {history} in place of the moment."
                ),
            }
        }
        println!("Start it with `serve` and the same --id, --members and --data-dir.");
    }
}
