//! The initial state of the replicas.

use std::time::Duration;

use littleraft_core::{
    Config, HardState, Identity, Input, Leases, Member, MemberId, Membership, ReplicaId,
    SnapshotMeta,
};

use crate::host::{Disk, Host};
use crate::parse::{Words, first_directory, log, number, position, time};
use crate::world::{Verbosity, World};

impl World {
    pub(crate) fn start_cluster(&mut self, words: &Words<'_>) {
        let ids: Vec<u64> = words.rest(1).into_iter().map(number).collect();
        self.syncs_automatically = words.option("sync") == Some("auto");
        let first = first_snapshot(&ids, words);
        let leader = words.number("leader");
        for id in ids.iter().copied() {
            let mut disk = Disk::default();
            if id == ids[0] {
                disk.base = first.clone();
            }
            disk.enter(&first);
            set_disk(&mut disk, words);
            if leader.is_some() {
                undo_election(&mut disk);
            }
            self.hosts.insert(id, Host::new(config(id, words), disk));
            self.with_verbosity(Verbosity::Nothing, |world| world.drain(id));
        }
        // A replica that has not restarted cannot have made a lease promise in an earlier run, so
        // it does not have to wait before voting.
        let is_restart = words.option("restarted").is_some();
        let lease = words.option("lease").filter(|_| !is_restart);
        let promised = lease.map_or(Duration::ZERO, time).as_nanos() as u64;
        for host in self.hosts.values_mut() {
            host.clock += promised;
        }
        if let Some(leader) = leader {
            self.with_verbosity(Verbosity::Nothing, |world| world.establish(leader, &ids));
        }
    }

    /// Elects `leader`, and delivers its first heartbeats.
    fn establish(&mut self, leader: u64, ids: &[u64]) {
        self.elect(leader, ids);
        self.settle();
        let host = self.host(leader);
        host.clock = host.raft().deadline().unwrap().as_nanos();
        self.step(leader, Input::Wake);
        self.settle();
    }

    pub(crate) fn set_state(&mut self, words: &Words<'_>) {
        let host = self.host(words.id(1));
        let mut disk = host.disk.clone();
        set_disk(&mut disk, words);
        let starts = host.starts;
        *host = Host::new(host.config.clone(), disk);
        host.starts += starts;
        self.with_verbosity(Verbosity::Nothing, |world| world.drain(words.id(1)));
    }

    /// Starts a host with an empty data directory, which waits until the cluster lists it.
    pub(crate) fn join(&mut self, words: &Words<'_>) {
        let id = words.id(1);
        let any = self.hosts.values().next().expect("cluster should exist before `join`");
        let member = match words.get(3) {
            Some(directory_id) => MemberId::new(id, number(directory_id)),
            None => first_directory(id),
        };
        let config = Config {
            id: member,
            process: 1,
            seed: id,
            witness: words.option("witness").is_some(),
            ..any.config.clone()
        };
        self.hosts.insert(id, Host::new(config, Disk::default()));
    }

    /// Starts the joining hosts that can reach `id` and that its committed membership lists. This
    /// simulates the join requests, which are handled outside the core.
    pub(crate) fn accept_joiners(&mut self, id: u64) {
        let is_connected =
            |other| !self.cut.contains(&(id, other)) && !self.cut.contains(&(other, id));
        let joiners: Vec<u64> = self
            .hosts
            .iter()
            .filter(|(other, host)| host.is_joining && is_connected(**other))
            .map(|(other, _)| *other)
            .collect();
        for joiner in joiners {
            let committed = self.host(id).raft().committed_membership();
            let host = self.host(joiner);
            if committed.membership.contains(host.config.id) {
                host.disk.enter(&committed);
                host.start();
                self.print(format!("{joiner} is accepted at {}", committed.position));
                // Discard the initial `Leadership` event.
                self.host(joiner).outputs();
            }
        }
    }
}

fn is_witness(id: u64, words: &Words<'_>) -> bool {
    let witnesses = words.option("witnesses").unwrap_or_default();
    witnesses.split(',').any(|witness| witness == id.to_string())
}

fn first_snapshot(ids: &[u64], words: &Words<'_>) -> SnapshotMeta {
    let initial_members = ids.iter().map(|&id| Member {
        directory_id: Some(first_directory(id).directory_id),
        witness: is_witness(id, words),
        ..Member::voter(id, format!("replica {id}"))
    });
    let mut first = SnapshotMeta {
        membership: Membership::initial(initial_members),
        ..SnapshotMeta::default()
    };
    if words.option("new").is_none() {
        // The first leader has already appended version 2.
        first.membership.version = 2;
    }
    if let Some(imported) = words.option("imported") {
        first.advance_to(position(imported));
    }
    first
}

fn config(id: u64, words: &Words<'_>) -> Config {
    let directory_id = first_directory(id).directory_id;
    let identity = Identity { cluster: 9, replica: ReplicaId(id), directory_id };
    let mut config = Config::new(&identity, 1);
    let limit = |name| words.number(name).map(|limit| limit as usize);
    config.max_in_flight_messages = limit("window").unwrap_or(256);
    config.max_in_flight_bytes = limit("window_bytes").unwrap_or(config.max_in_flight_bytes);
    config.max_message_bytes = limit("message").unwrap_or(config.max_message_bytes);
    config.max_cache_bytes = limit("cache").unwrap_or(config.max_cache_bytes);
    config.caches_spare_entries = words.option("spare") != Some("no");
    config.max_apply_bytes = limit("apply").unwrap_or(config.max_apply_bytes);
    config.max_uncommitted_bytes = limit("uncommitted").unwrap_or(config.max_uncommitted_bytes);
    config.first_election = words.option("first_election").map(time);
    config.witness = is_witness(id, words);
    let lease = words.option("lease").map(time);
    config.leases = lease.map(|max_duration| Leases { max_duration, drift: Duration::ZERO });
    config
}

/// Removes the last term and its entry, which the election of the leader adds again.
fn undo_election(disk: &mut Disk) {
    let own = disk.entries.pop().expect("log should end with the leader's entry");
    assert_eq!(
        own.position.term, disk.hard_state.current_term,
        "the last entry must be from the leader's term"
    );
    disk.hard_state.current_term -= 1;
    disk.hard_state.commit_index = disk.hard_state.commit_index.min(disk.last().index);
}

fn set_disk(disk: &mut Disk, words: &Words<'_>) {
    if let Some(text) = words.option("log") {
        disk.entries = log(text);
    }
    let last = disk.last();
    disk.hard_state = HardState {
        current_term: words.number("term").unwrap_or(last.term.max(disk.hard_state.current_term)),
        voted_for: words.number("vote").map(first_directory),
        commit_index: words.number("committed").unwrap_or(disk.hard_state.commit_index),
        ..disk.hard_state
    };
}
