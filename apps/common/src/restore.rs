//! Point-in-time recovery: bootstraps a new cluster from an archive, one replica at a time.

use std::error::Error;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use littleraft_admin::cli::{RestoreArgs, Staging, WorkDir, parse_member};
use littleraft_archive::args::{AccessArgs, RecoveryTargetArgs};
use littleraft_archive::{Archive, ArchiveError, RecoveryTarget, TimelineId};
use littleraft_tools::restore::Restoration;

use crate::layout::{DEFAULT_MEMBERS, STATE_DIR, cluster_token, record_format};
use crate::replay::{ReplayError, ReplayedState, Restorable};

/// The flags that control how a member is restored. The first member creates a timeline, and the
/// others join it. The command must also have the flags of [`RecoveryTargetArgs`].
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct RestoreMode {
    /// Timeline ID that was printed when the first member was restored. Use it instead of a point
    /// in time to restore the other members
    #[arg(long, value_name = "ID")]
    #[arg(conflicts_with_all = ["at", "at_cluster_time", "from_timeline"])]
    pub timeline: Option<TimelineId>,
    /// Whether to write to the data directory and the archive
    #[command(flatten)]
    pub access: AccessArgs,
}

impl RestoreMode {
    /// Opens the archive at `url` with the access that this member needs.
    ///
    /// # Errors
    /// Returns an error if the URL or the key is invalid, or required write access is missing.
    pub fn open(&self, url: &str, target: &RecoveryTargetArgs) -> Result<Archive, ArchiveError> {
        let is_first = self.timeline.is_none();
        self.access.apply(target.open(url)?, is_first)
    }

    /// Returns the start of the timeline to join, or `selected` for the first member.
    pub fn target<M>(&self, selected: RecoveryTarget<M>) -> RecoveryTarget<M> {
        self.timeline.map_or(selected, RecoveryTarget::BeginOf)
    }

    /// Returns the instructions for restoring the other members of `timeline`.
    pub fn next_step(&self, timeline: TimelineId) -> String {
        let flags = if self.access.read_only && self.timeline.is_none() {
            let cluster = timeline.0;
            format!("--read-only and the same point in time. All must print cluster ID {cluster:x}")
        } else {
            format!("`--timeline {timeline}` instead of a point in time")
        };
        format!(
            "Restore each other member with its own identity and data directory, and with {flags}."
        )
    }
}

/// The options of an app's `restore` subcommand.
#[derive(clap::Args, Clone, Debug)]
pub struct RestoreOptions {
    /// URL of the archive, as passed to `serve`, or a file that `backup` has written
    pub url: String,
    /// Point in time to restore
    #[command(flatten, next_help_heading = "Recovery target")]
    pub recovery_target: RecoveryTargetArgs,
    /// Timeline to join, and whether to write
    #[command(flatten, next_help_heading = "Restore mode")]
    pub mode: RestoreMode,
    /// Continue even if part of the archived state is corrupt. That part remains corrupt in the
    /// restored replica
    #[arg(long, help_heading = "Restore mode")]
    pub allow_corruption: bool,
    /// ID of this replica in the new cluster
    #[arg(long, default_value_t = 1, help_heading = "New cluster")]
    pub id: u64,
    /// IDs and peer addresses of all replicas of the new cluster. Pass the same value to `serve`
    #[arg(long, value_delimiter = ',', value_parser = parse_member)]
    #[arg(default_value = DEFAULT_MEMBERS, help_heading = "New cluster")]
    pub members: Vec<(u64, String)>,
    /// Token of the new cluster. Pass the same value to `serve`
    #[arg(long, value_name = "NAME", help_heading = "New cluster")]
    pub cluster_token: Option<String>,
    /// Data directory to create for this replica. It must be empty if it exists
    #[arg(
        long,
        required_unless_present = "dry_run",
        help_heading = "New cluster"
    )]
    pub data_dir: Option<PathBuf>,
}

impl RestoreOptions {
    /// Creates the data directory of one replica and prints the next steps.
    ///
    /// # Errors
    /// Returns an error if the point in time cannot be restored or the directory cannot be created.
    /// A replica refuses to start from a partially restored directory.
    pub fn run<M: Restorable>(&self) -> Result<(), Box<dyn Error>> {
        crate::init_logging();
        if Path::new(&self.url).is_file() {
            return Ok(M::restore_backup(&self.backup_args::<M>()?)?);
        }
        let member = self.member::<M>()?;
        let create_dir =
            |dir: &Path| create_data_dir(dir, member, |parent| self.replay::<M>(parent));
        let (point_in_time, timeline) = match &self.data_dir {
            Some(data_dir) => {
                Staging::new(data_dir).restore(self.mode.access.dry_run, create_dir)?
            }
            None => {
                let scratch = WorkDir::temporary(&env::temp_dir());
                create_dir(&scratch.map_err(ReplayError::Directory)?.path().join("data"))?
            }
        };
        if self.mode.access.dry_run {
            println!("{point_in_time} can be restored");
        } else {
            self.print_next_steps(&point_in_time, timeline);
        }
        Ok(())
    }

    fn backup_args<M: Restorable>(&self) -> Result<RestoreArgs, &'static str> {
        let is_newest = matches!(
            self.mode.target(self.recovery_target.target::<M>()),
            RecoveryTarget::Newest
        );
        let data_dir = self.data_dir.clone();
        let data_dir = data_dir.filter(|_| is_newest && !self.mode.access.dry_run);
        let token = cluster_token(M::CLUSTER_NAME, self.cluster_token.as_deref());
        Ok(RestoreArgs {
            backup: self.url.clone().into(),
            data_dir: data_dir
                .ok_or("a point in time, --timeline and --dry-run need an archive")?,
            id: self.id,
            members: self.members.clone(),
            cluster_token: Some(token),
            json: false,
        })
    }

    fn member<M: Restorable>(&self) -> Result<Restoration, String> {
        if !self.members.iter().any(|(id, _)| *id == self.id) {
            return Err(format!("--id {} is not listed in --members", self.id));
        }
        let token = cluster_token(M::CLUSTER_NAME, self.cluster_token.as_deref());
        Ok(Restoration::new(self.id, self.members.clone(), "").cluster_token(token))
    }

    fn replay<M: Restorable>(&self, parent: &Path) -> Result<ReplayedState<M>, Box<dyn Error>> {
        let archive = self.mode.open(&self.url, &self.recovery_target)?;
        let target = self.mode.target(self.recovery_target.target());
        match ReplayedState::new(&archive, target, parent, |machine| self.check(machine)) {
            Err(error @ ReplayError::Corrupt(_)) => {
                Err(format!("{error}, or restore the intact parts with --allow-corruption").into())
            }
            replayed => Ok(replayed?),
        }
    }

    fn check(&self, machine: &impl Restorable) -> io::Result<()> {
        match machine.check() {
            Err(corruption)
                if self.allow_corruption && corruption.kind() == io::ErrorKind::InvalidData =>
            {
                eprintln!("warning: {corruption}");
                Ok(())
            }
            checked => checked,
        }
    }

    fn print_next_steps(&self, point_in_time: &str, timeline: TimelineId) {
        println!("restored replica {} to {point_in_time}", self.id);
        if self.mode.timeline.is_none() && self.members.len() > 1 {
            println!("{}", self.mode.next_step(timeline));
        }
        println!(
            "Start this replica with `serve` and the same --id, --members, --cluster-token and \
             --data-dir."
        );
        if self.members.len() > 1 {
            println!("The cluster starts once all members are running.");
        }
    }
}

/// Creates the data directory `dir` from the state that `replay` builds in a temporary directory.
/// Returns the restored point in time and the new timeline.
fn create_data_dir<M: Restorable>(
    dir: &Path,
    member: Restoration,
    replay: impl FnOnce(&Path) -> Result<ReplayedState<M>, Box<dyn Error>>,
) -> Result<(String, TimelineId), Box<dyn Error>> {
    // The library must create `dir` itself, so the state machine's files are moved there afterward.
    let state = dir.with_file_name(STATE_DIR);
    let scratch = dir.with_file_name("replay");
    for dir in [&state, &scratch] {
        DirBuilder::new().mode(0o700).create(dir)?;
    }
    let replayed = replay(&scratch)?;
    let timeline = replayed.past.restore(dir, member, &M::create(&state)?)?;
    fs::rename(state, dir.join(STATE_DIR))?;
    record_format(dir, M::CLUSTER_NAME)?;
    Ok((replayed.to_string(), timeline))
}
