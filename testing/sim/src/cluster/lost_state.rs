//! Loss of the state machine's data. The member keeps its log and its vote, and fetches a snapshot
//! from another member before it starts.

use std::fmt::Debug;
use std::path::PathBuf;

use little_raft::cluster::ReplicaId;
use little_raft::raw::RawStateMachine;
use little_raft_engine::{MissingState, SnapshotRejected, SourceRequest};

use super::any_replica::AnyReplica;
use super::disk::MACHINE_DIR;
use super::lost_data::{DataLoss, SNAPSHOTS_DIR, survives};
use super::world::World;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Deletes the snapshots and the state machine's files. This is safe regardless of the other
    /// members' condition, because the log and the vote are kept.
    pub(super) fn lose_state(&mut self, id: u64) {
        let members = self.members();
        let is_full = members.contains(&id) && !self.hosts[&id].setup.is_witness;
        let is_spared = is_full && survives(self.checks.members(), id, &members);
        let is_calm = self.data_loss.is_none() && self.is_unchanging();
        if !is_spared || !is_calm || !self.hosts[&id].setup.heals {
            return;
        }
        self.log_event(format!("{id} loses its state"));
        self.end(id);
        let disk = &self.hosts[&id].disk;
        disk.survive_kill();
        let is_state =
            |path: &PathBuf| path.starts_with(SNAPSHOTS_DIR) || path.starts_with(MACHINE_DIR);
        let paths = disk.paths().into_iter().filter(is_state);
        paths.for_each(|path| disk.lose(&path));
        self.checks.lose(id);
        self.data_loss = Some(DataLoss::Corrupted(id, SNAPSHOTS_DIR.into()));
        self.down(id);
    }

    /// Records that a replica has started. If the replica had lost its state and has started
    /// without fetching a snapshot, its log still begins at the first entry, so it can rebuild the
    /// state from the log.
    pub(super) fn has_state(&mut self, id: u64) {
        if self.data_loss == Some(DataLoss::Corrupted(id, SNAPSHOTS_DIR.into())) {
            self.checks.regain(id);
            self.data_loss = None;
        }
    }

    /// Makes one attempt to fetch a snapshot. A durable state machine's files are deleted first,
    /// unless `has_state` is true.
    pub(super) fn fetch_state(&mut self, id: u64, has_state: bool) {
        let Some(from) = self.other_member(id) else {
            return;
        };
        let disk = &self.hosts[&id].disk;
        let paths = disk.paths().into_iter();
        let damaged = paths.filter(|path| !has_state && path.starts_with(MACHINE_DIR));
        damaged.for_each(|path| disk.lose(&path));
        self.maybe_fail_power(id);
        let fetched = self.fetch_from(id, from);
        let has_power = self.hosts[&id].disk.cancel_power_failure();
        if self.hosts[&id].disk.has_failed_operation() || !has_power {
            return self.stop_after_disk_failure(id, "its disk failed");
        }
        match fetched {
            Ok(()) => self.start_with_fetched_state(id, from),
            Err(why) => self.log_event(format!(
                "{id} failed to fetch a snapshot from {from}: {why}"
            )),
        }
    }

    fn fetch_from(&mut self, id: u64, from: u64) -> Result<(), String> {
        let seat = &self.hosts[&id];
        let storage = seat.setup.storage(&seat.disk, &seat.durable);
        let missing = MissingState::open(storage, &seat.setup.bootstrap);
        let missing = missing.map_err(|error| error.to_string())?;
        let Some(AnyReplica::Full(other)) = &self.hosts[&from].running else {
            return Err("it is a witness".into());
        };
        let wanted = SourceRequest {
            to: ReplicaId(id),
            number: 0,
            index_min: missing.index_min(),
            except: None,
        };
        let (base, mut stream) = other.snapshot_for(wanted).ok_or("it has no snapshot")?;
        if self.injects_faults && self.random.chance(200) {
            let at = self.random.below(stream.len() as u64) as usize;
            stream[at] ^= 1;
        }
        let stored = missing.store(&base, &mut &stream[..]);
        match stored {
            Err(SnapshotRejected::ConflictingLog(at)) => {
                let text = format!("replicas {id} and {from} committed different entries at {at}");
                self.violate("state machine safety", text);
            }
            // The snapshot is older than the entry that recorded the member's data directory in the
            // membership. A real member would fetch a newer snapshot, but the simulator has the
            // member request re-admission instead.
            Err(SnapshotRejected::OtherCluster) => {
                self.data_loss = Some(DataLoss::Corrupt(id, false));
            }
            _ => {}
        }
        stored.map_err(|error| error.to_string())
    }

    /// Restarts the replica with the fetched state. From now on, the replica must have every entry
    /// that it has ever acknowledged.
    fn start_with_fetched_state(&mut self, id: u64, from: u64) {
        self.reach("snapshot fetched before startup");
        self.log_event(format!("{id} fetched a snapshot from {from}"));
        self.checks.regain(id);
        self.data_loss = None;
        self.hosts
            .get_mut(&id)
            .expect("replica should exist")
            .is_gone = false;
        self.down(id);
    }
}
