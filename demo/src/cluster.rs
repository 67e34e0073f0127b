//! The replicas' processes and disks, as the parent process sees them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io, mem};

use littleraft_dashboard::frame::{Condition, Kind, PageEvent, Text};
use parking_lot::{Mutex, MutexGuard};

use crate::client::Client;
use crate::error::DemoError;
use crate::ports::{ID_MAX, Ports};
use crate::process::Process;
use crate::replica::Settings;
use crate::transport::partition_file;

pub const INITIAL_MEMBERS: [u64; 3] = [1, 2, 3];
/// The number of replicas that fit on the dashboard.
pub const REPLICAS_MAX: usize = 7;

/// Starts, kills, pauses and partitions replicas.
pub struct Cluster {
    pub client: Client,
    pub ports: Ports,
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The replicas that have been started and not removed, with their process unless it is down.
    replicas: BTreeMap<u64, Option<(Process, Condition)>>,
    highest_id: u64,
    /// Counts requests, to spread them over the replicas.
    requests: usize,
    /// The failures that the dashboard has not shown yet.
    events: Vec<PageEvent>,
    has_controls: bool,
    is_closed: bool,
}

impl Cluster {
    pub fn new(dir: &Path, ports: Ports) -> Self {
        Self { client: Client::new(ports), ports, dir: dir.into(), state: Mutex::default() }
    }

    /// Starts a replica unless it is running. One that is not an initial member joins the cluster.
    pub fn start(&self, id: u64) -> Result<(), DemoError> {
        let is_down = self.condition(id) == Condition::Down;
        let mut state = self.state();
        if state.is_closed || !is_down {
            return Ok(());
        }
        let others = state.replicas.keys().copied().filter(|&other| other != id);
        let settings = Settings {
            id,
            ports: self.ports,
            data_dir: self.disk(id).join("data"),
            partitions: self.dir.clone(),
            members: if INITIAL_MEMBERS.contains(&id) {
                INITIAL_MEMBERS.into()
            } else {
                others.collect()
            },
        };
        let connected = self.set_partition_file(id, false);
        connected.map_err(DemoError::system("end a partition"))?;
        let process = Process::start(&settings, &self.dir.join(format!("replica-{id}.log")));
        let process = process.map_err(DemoError::system("start a replica"))?;
        state.replicas.insert(id, Some((process, Condition::Runs)));
        state.highest_id = state.highest_id.max(id);
        Ok(())
    }

    /// Reserves the ID of an additional replica, unless there are too many.
    pub fn reserve_id(&self) -> Option<u64> {
        let mut state = self.state();
        let id = state.highest_id + 1;
        if state.replicas.len() >= REPLICAS_MAX || id > ID_MAX {
            return None;
        }
        state.replicas.insert(id, None);
        state.highest_id = id;
        Some(id)
    }

    /// Kills a replica's process, which gets no chance to clean up. Returns `false` if it has
    /// already been killed.
    pub fn kill(&self, id: u64) -> bool {
        let mut state = self.state();
        let Some(process) = state.replicas.get_mut(&id).and_then(Option::take) else {
            return false;
        };
        // Add the event first, so that it precedes the election in the timeline. The election can
        // finish before the process has exited.
        state.events.push(event(id, true, "was killed (SIGKILL)", "已被杀死（SIGKILL）"));
        drop(process);
        true
    }

    /// Deletes everything that a killed replica has stored.
    pub fn wipe(&self, id: u64) -> Result<(), DemoError> {
        fs::remove_dir_all(self.disk(id)).map_err(DemoError::system("wipe a disk"))?;
        self.add_event(id, false, "has lost its disk, which was wiped", "的磁盘已被清空");
        Ok(())
    }

    /// Kills a replica that is no longer a member, and forgets it. Returns `false` if it was
    /// already forgotten.
    pub fn forget(&self, id: u64) -> bool {
        self.state().replicas.remove(&id).is_some()
    }

    pub fn set_paused(&self, id: u64, is_paused: bool) -> io::Result<()> {
        let condition = if is_paused { Condition::Paused } else { Condition::Runs };
        self.set_condition(id, condition, |process| process.set_paused(is_paused))
    }

    pub fn set_partitioned(&self, id: u64, is_partitioned: bool) -> io::Result<()> {
        let condition = if is_partitioned { Condition::CutOff } else { Condition::Runs };
        self.set_condition(id, condition, |_| self.set_partition_file(id, is_partitioned))
    }

    fn set_partition_file(&self, id: u64, should_exist: bool) -> io::Result<()> {
        let file = partition_file(&self.dir, &self.ports.raft(id).to_string());
        match (file.try_exists()?, should_exist) {
            (false, true) => fs::write(file, ""),
            (true, false) => fs::remove_file(file),
            _ => Ok(()),
        }
    }

    fn set_condition(
        &self,
        id: u64,
        to: Condition,
        action: impl FnOnce(&Process) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut state = self.state();
        let Some(Some((process, condition))) = state.replicas.get_mut(&id) else {
            return Err(io::Error::other("the replica is not running"));
        };
        action(process)?;
        *condition = to;
        Ok(())
    }

    pub fn ids(&self) -> Vec<u64> {
        self.state().replicas.keys().copied().collect()
    }

    pub fn condition(&self, id: u64) -> Condition {
        match self.state().replicas.get_mut(&id) {
            Some(Some((process, condition))) => match process.exit_status() {
                None => *condition,
                Some(_) => Condition::Down,
            },
            _ => Condition::Down,
        }
    }

    /// Returns the replica for the next request, choosing the healthy ones in turn.
    pub fn next_healthy(&self) -> io::Result<u64> {
        let mut healthy = self.ids();
        healthy.retain(|&id| self.condition(id) == Condition::Runs);
        let mut state = self.state();
        state.requests += 1;
        let position = state.requests.checked_rem(healthy.len());
        let position = position.ok_or_else(|| io::Error::other("no replica is running"))?;
        Ok(healthy[position])
    }

    /// Returns an error if a process has exited although it was not killed.
    pub fn check(&self) -> Result<(), DemoError> {
        for (&id, process) in &mut self.state().replicas {
            if let Some(status) = process.as_mut().and_then(|(process, _)| process.exit_status()) {
                return Err(DemoError::Exited { id, status });
            }
        }
        Ok(())
    }

    /// Adds an action to the dashboard's timeline, as a sentence without its subject, which is
    /// replica `id`. If `is_cause` is set, it explains the end of that replica's leadership.
    pub fn add_event(&self, id: u64, is_cause: bool, en: &str, zh: &str) {
        self.state().events.push(event(id, is_cause, en, zh));
    }

    pub fn take_events(&self) -> Vec<PageEvent> {
        mem::take(&mut self.state().events)
    }

    /// Lets the user break replicas, which would disturb the tour.
    pub fn enable_controls(&self) {
        self.state().has_controls = true;
    }

    pub fn has_controls(&self) -> bool {
        self.state().has_controls
    }

    /// Kills all replicas, and prevents further starts.
    pub fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        state.replicas.clear();
    }

    fn disk(&self, id: u64) -> PathBuf {
        self.dir.join(format!("replica-{id}"))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn event(id: u64, is_cause: bool, en: &str, zh: &str) -> PageEvent {
    PageEvent {
        time: littleraft_dashboard::now(),
        replica: Some(id.to_string()),
        kind: Kind::Remark,
        is_cause,
        text: Text { en: en.into(), zh: zh.into() },
    }
}
