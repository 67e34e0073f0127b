//! The `restore` command.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use crate::offline::{Backup, Restoration};
use littleraft::disk::{Disk, RealDisk};
use littleraft::internal::is_tcp_address;
use littleraft::raw::{DurableStateMachine, Stager};
use littleraft_input::{is_host_and_port, split_list};
use serde_json::json;

use super::backup::{backup_error, verify};
use super::member::parse_member;
use super::output::{Output, progress};
use super::placement::Members;
use super::recover::NEXT_STEPS;
use super::restore_host::HostRestore;
use super::staging::Staging;
use super::{Error, STATE_DIR};

/// The arguments of `restore`.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct RestoreArgs {
    /// File or directory that `backup` has written
    backup: PathBuf,
    /// Data directory to create. It must be empty if it exists
    #[arg(long, required_unless_present = "host_dir", conflicts_with = "host_dir")]
    data_dir: Option<PathBuf>,
    /// Directory of a host with groups. Without --group, it must be new, and receives its share of
    /// all groups in the backup
    #[arg(long, value_name = "DIR")]
    host_dir: Option<PathBuf>,
    /// Restore only this group, even while its hosts run. They keep its current data in DIR/kept
    #[arg(long, value_name = "ID", requires = "host_dir")]
    group: Option<u64>,
    /// ID of this replica in the new cluster
    #[arg(long)]
    id: u64,
    /// IDs and peer addresses of the new cluster's initial members. List only this replica, and add
    /// the others later, unless you restore the same backup on each of them. With --host-dir, list
    /// all hosts
    #[arg(long, required = true, value_name = "ID=HOST:PORT", value_parser = parse_members)]
    members: Vec<MemberList>,
    /// Accept addresses in any form, because the replicas do not use the built-in transport
    #[arg(long, conflicts_with = "host_dir")]
    custom_transport: bool,
    /// Token of the new cluster (`Config::token`) [default: that of the original cluster]
    #[arg(long, value_name = "NAME")]
    cluster_token: Option<String>,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

/// One value of `--members`.
#[derive(Clone, Debug)]
struct MemberList(Vec<(u64, String)>);

fn parse_members(list: &str) -> Result<MemberList, String> {
    split_list(list).map(parse_member).collect::<Result<_, _>>().map(MemberList)
}

impl RestoreArgs {
    /// Creates the data directory, and prints the next steps.
    ///
    /// # Errors
    /// Returns an error without changing anything if the backup is truncated or corrupt, if the
    /// directory has data, or if the state machine has a [stager](DurableStateMachine::stager).
    pub(super) fn run(&self) -> Result<(), Error> {
        self.restore(|source, dir| source.create(dir, None))
    }

    /// Like [`run`](Self::run), but also for a state machine with a stager. `open` creates an empty
    /// one. Its files end up in the default [state directory](littleraft::Builder::state_dir).
    ///
    /// # Errors
    /// Also returns any error from the state machine.
    pub(super) fn run_durable<M: DurableStateMachine>(
        &self,
        mut open: impl FnMut(&Path) -> io::Result<M>,
    ) -> Result<(), Error> {
        self.restore(|source, dir| {
            // The library must create `dir` itself, so the state is moved there afterward.
            let state = dir.with_file_name(STATE_DIR);
            RealDisk.create_dir(&state)?;
            let machine = open(&state)?;
            let cluster = source.create(dir, machine.stager().as_deref())?;
            drop(machine);
            fs::rename(state, dir.join(STATE_DIR))?;
            Ok(cluster)
        })
    }

    fn restore(&self, fill: impl FnMut(&Source, &Path) -> Result<u64, Error>) -> Result<(), Error> {
        self.check_members()?;
        match (&self.host_dir, &self.data_dir) {
            (Some(dir), _) => self.restore_groups(dir, fill),
            (None, Some(dir)) => self.restore_replica(dir, fill),
            (None, None) => unreachable!("clap should require a directory"),
        }
    }

    fn restore_groups(
        &self,
        dir: &Path,
        mut fill: impl FnMut(&Source, &Path) -> Result<u64, Error>,
    ) -> Result<(), Error> {
        let Self { backup, id, group, .. } = self;
        let hosts = &self.members();
        let host = HostRestore { backup, dir, id: *id, hosts, group: *group };
        let steps = host.plan()?;
        let sources = steps.iter().map(|step| self.source(&step.backup, &step.members));
        let sources = sources.collect::<Result<Vec<_>, _>>()?;
        if group.is_none() {
            host.stage_deletions()?;
        }
        for (step, source) in steps.iter().zip(&sources) {
            host.stage(step.group, source.backup.cluster(), |dir| fill(source, dir))?;
        }
        let groups: Vec<u64> = steps.iter().map(|step| step.group).collect();
        let text = match group {
            Some(group) if host.await_host(*group) => {
                format!("restored group {group}; if all its hosts run, it starts in 20 seconds")
            }
            Some(group) => format!("host {id} replaces group {group} as soon as it runs"),
            None => format!(
                "restored {} groups on host {id}\nOnce you have restored each host, start all of \
                 them.",
                groups.len()
            ),
        };
        Output { json: self.json }.print(json!({"id": id, "groups": groups}), text)
    }

    fn restore_replica(
        &self,
        data_dir: &Path,
        mut fill: impl FnMut(&Source, &Path) -> Result<u64, Error>,
    ) -> Result<(), Error> {
        let members = self.members();
        let source = self.source(&self.backup, &Members::voters(members.clone()))?;
        let cluster = Staging::new(data_dir).restore(false, |dir| fill(&source, dir))?;

        let id = self.id;
        let index = source.backup.position().index;
        let next_steps = match members.len() {
            1 => NEXT_STEPS,
            _ => "Restore the same backup on each other member, and start all of them.",
        };
        let text =
            format!("restored index {index} as replica {id} of cluster {cluster:x}\n{next_steps}");
        let json = json!({"cluster": format!("{cluster:x}"), "id": id, "index": index});
        Output { json: self.json }.print(json, text)
    }

    fn members(&self) -> Vec<(u64, String)> {
        self.members.iter().flat_map(|list| list.0.clone()).collect()
    }

    fn check_members(&self) -> io::Result<()> {
        let members = self.members();
        let (ids, addresses): (BTreeSet<_>, BTreeSet<_>) = members.iter().cloned().unzip();
        // As in the builder, a sole member may have a wildcard address.
        let is_valid = if members.len() == 1 { is_host_and_port } else { is_tcp_address };
        let invalid = addresses.iter().find(|address| !is_valid(address));
        let text = if !self.custom_transport
            && let Some(address) = invalid
        {
            format!(
                "--members has an invalid address {address:?}; separate each ID=HOST:PORT with a \
                 comma, or add --custom-transport if the replicas do not use TCP"
            )
        } else if !ids.contains(&self.id) {
            format!("--id {} is not listed in --members", self.id)
        } else if ids.len().min(addresses.len()) < members.len() {
            "--members lists an ID or an address twice".into()
        } else {
            return Ok(());
        };
        Err(io::Error::new(io::ErrorKind::InvalidInput, text))
    }

    fn source(&self, path: &Path, members: &Members) -> Result<Source, Error> {
        let backup = verify(path).map_err(backup_error(path))?;
        let mut restoration = backup.restoration(self.id, members.all.clone());
        restoration.set_roles(&members.learners, &members.witnesses);
        if let Some(token) = &self.cluster_token {
            restoration = restoration.cluster_token(token);
        }
        // Several restored members must derive the same id. A single one needs no agreement, and a
        // random id rejects the members of an earlier restore of this backup.
        if members.all.len() == 1 || self.group.is_some() {
            restoration = restoration.cluster_id(RandomState::new().hash_one(()));
        }
        Ok(Source { path: path.into(), backup, restoration })
    }
}

/// A verified backup, and the cluster that it becomes.
struct Source {
    path: PathBuf,
    backup: Backup,
    restoration: Restoration,
}

impl Source {
    fn create(&self, dir: &Path, stager: Option<&dyn Stager>) -> Result<u64, Error> {
        let input = progress("restoring").wrap_read(File::open(&self.path)?);
        Ok(self.backup.restore_cluster(input, dir, &self.restoration, stager)?)
    }
}
