//! The `recover` command, which makes one surviving replica the only member of a new cluster.
//!
//! Its texts are public for binaries that have a `recover` command of their own.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::offline::{
    Recovered, Recovery, Survivor, check_recovery, preserve_owner, recover_cluster,
};
use littleraft::membership::{Member, ReplicaId};
use littleraft::raw::{DurableStateMachine, LogId};
use littleraft_input::quote;
use serde_json::json;

use super::output::Output;
use super::{Error, STATE_DIR};

/// How to grow a cluster from its only member.
pub(super) const NEXT_STEPS: &str = "\
    1. Start this replica with `join` or the full member list.\n\
    2. Add the others with `member add`, or `member add --learner` for a read replica, and start \
    them with empty data directories.";

/// The arguments of `recover`.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct RecoverArgs {
    /// Data directory of a stopped member. That of a group is DIR/groups/ID/data
    #[arg(long)]
    data_dir: PathBuf,
    /// Directory of its durable state machine, if it has one [default: DATA_DIR/state]
    #[arg(long)]
    state_dir: Option<PathBuf>,
    /// Perform the recovery instead of describing it. Entries that were stored only on the other
    /// members are lost, and those members cannot rejoin
    #[arg(long)]
    accept_data_loss: bool,
    #[command(flatten)]
    output: Output,
}

impl RecoverArgs {
    /// Runs the command in a binary that cannot open a state machine. The survivor needs a
    /// snapshot, unless its state directory has files.
    pub(super) fn run(&self) -> Result<(), Error> {
        let state_dir = self.state_dir();
        let mut recovery = Recovery::accept_data_loss();
        if fs::read_dir(&state_dir).is_ok_and(|mut files| files.next().is_some()) {
            eprintln!(
                "warning: the state in {} is not checked against the log; to check it, run this \
                 command in the application's own binary",
                state_dir.display()
            );
            recovery = recovery.unchecked_machine();
        }
        self.recover(recovery, Ok)
    }

    /// Opens the state machine only with `--accept-data-loss`, because that may modify its files.
    pub(super) fn run_durable<M: DurableStateMachine>(
        &self,
        open: impl FnOnce(&Path) -> io::Result<M>,
    ) -> Result<(), Error> {
        let recovery = Recovery::accept_data_loss().unchecked_machine();
        self.recover(recovery, |recovery| Ok(recovery.machine(&open(&self.state_dir())?)))
    }

    fn state_dir(&self) -> PathBuf {
        self.state_dir.clone().unwrap_or(self.data_dir.join(STATE_DIR))
    }

    /// `add_state` passes the state machine to the recovery.
    fn recover(
        &self,
        recovery: Recovery,
        add_state: impl FnOnce(Recovery) -> io::Result<Recovery>,
    ) -> Result<(), Error> {
        let dir = &self.data_dir;
        let survivor = check_recovery(dir, &recovery)?;
        let mut text = describe_survivor(&survivor, dir, |id| id.to_string());
        let mut cluster = survivor.cluster;
        if self.accept_data_loss {
            let recovered = preserve_owner(dir, || {
                Ok::<_, Error>(recover_cluster(dir, &add_state(recovery)?)?)
            })?;
            text += &describe_recovery(&recovered);
            cluster = recovered.cluster;
        } else {
            text += &describe_consequences(&survivor, &self.command(), "");
        }
        let json = json!({
            "cluster": format!("{cluster:x}"),
            "id": survivor.replica,
            "last_term": survivor.last.term,
            "last_index": survivor.last.index,
            "is_recovered": self.accept_data_loss,
        });
        self.output.print(json, text)
    }

    fn command(&self) -> String {
        let mut command = format!("recover --data-dir {}", quote(self.data_dir.display()));
        if let Some(dir) = &self.state_dir {
            command += &format!(" --state-dir {}", quote(dir.display()));
        }
        command
    }
}

/// Describes the log and the membership of the stopped replica in `dir`. `format_id` displays a
/// replica id.
pub fn describe_survivor(
    survivor: &Survivor,
    dir: &Path,
    format_id: fn(ReplicaId) -> String,
) -> String {
    let Survivor { replica, cluster, term, last, committed, .. } = survivor;
    let replica = format_id(*replica);
    let snapshot = survivor.snapshot.map(describe_position);
    let snapshot = snapshot.unwrap_or_else(|| "none".into());
    let torn = if survivor.is_torn {
        ", followed by a torn write that was never acknowledged"
    } else {
        ""
    };
    let members = survivor.membership.members.iter();
    let members: Vec<String> =
        members.map(|entry| describe_member(entry, survivor, format_id)).collect();
    format!(
        "replica {replica} in {}, of cluster {cluster:x}\n  \
           log:        ends at {}{torn}; latest term is {term}\n  \
           committed:  up to index {committed} or later\n  \
           snapshot:   {snapshot}\n  \
           members:    {}\n",
        dir.display(),
        describe_position(*last),
        members.join("\n              "),
    )
}

/// Describes what `command` does if it is run with `--accept-data-loss`. `extra_lines` contains
/// additional list items, each of which ends with a newline.
pub fn describe_consequences(survivor: &Survivor, command: &str, extra_lines: &str) -> String {
    let last = survivor.last;
    let uncommitted = match last.index - survivor.committed {
        0 => String::new(),
        1 => format!("- entry {} may never have been committed, but will be applied\n", last.index),
        _ => format!(
            "- entries {} to {} may never have been committed, but will be applied\n",
            survivor.committed + 1,
            last.index
        ),
    };
    format!(
        "{command} --accept-data-loss makes it the only member of a new cluster:\n\
         - entries on other members after {} are lost, even if they were acknowledged\n\
         {uncommitted}{extra_lines}\
         - the other members cannot rejoin: stop them permanently, and move their data \
         directories aside before adding them again\n\
         If several members survived, recover only the one whose log ends with the highest term, \
         and then the highest index.\n\
         Nothing was changed yet.\n",
        describe_position(last),
    )
}

/// Describes the result of a recovery, and the next steps.
fn describe_recovery(recovered: &Recovered) -> String {
    let id = recovered.survivor.replica;
    let cluster = recovered.cluster;
    format!("recovered: replica {id} is the only member of cluster {cluster:x}\n{NEXT_STEPS}\n")
}

fn describe_position(position: LogId) -> String {
    format!("index {} of term {}", position.index, position.term)
}

fn describe_member(
    member: &Member,
    survivor: &Survivor,
    format_id: fn(ReplicaId) -> String,
) -> String {
    let note = match (member.id == survivor.replica, member.is_witness) {
        (true, _) => " (this member)",
        (false, true) => " (witness)",
        (false, false) => "",
    };
    format!("{} {}{note}", format_id(member.id), member.address)
}
