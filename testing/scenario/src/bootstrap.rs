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
        let ids: Vec<u64> = words.words[1..].iter().map(|id| number(id)).collect();
        self.syncs_automatically = words.option("sync") == Some("auto");
        let witnesses = words.option("witnesses").unwrap_or_default();
        let is_witness = |id: u64| witnesses.split(',').any(|witness| witness == id.to_string());
        let initial_members = ids.iter().map(|&id| Member {
            directory_id: Some(first_directory(id).directory_id),
            witness: is_witness(id),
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
        let leader = words.number("leader");
        for id in ids.iter().copied() {
            let identity = Identity {
                cluster: 9,
                replica: ReplicaId(id),
                directory_id: first_directory(id).directory_id,
            };
            let mut config = Config::new(&identity, 1);
            let limit = |name| words.number(name).map(|limit| limit as usize);
            config.max_in_flight_messages = limit("window").unwrap_or(256);
            config.max_in_flight_bytes =
                limit("window_bytes").unwrap_or(config.max_in_flight_bytes);
            config.max_message_bytes = limit("message").unwrap_or(config.max_message_bytes);
            config.max_cache_bytes = limit("cache").unwrap_or(config.max_cache_bytes);
            config.max_apply_bytes = limit("apply").unwrap_or(config.max_apply_bytes);
            config.max_uncommitted_bytes =
                limit("uncommitted").unwrap_or(config.max_uncommitted_bytes);
            config.witness = is_witness(id);
            config.leases = words
                .option("lease")
                .map(|longest| Leases { longest: time(longest), drift: Duration::ZERO });
            let mut disk = Disk::default();
            if id == ids[0] {
                disk.base = first.clone();
            }
            disk.enter(&first);
            set_disk(&mut disk, words);
            if leader.is_some() {
                // The election will increment the term, and the new leader will append an entry.
                disk.hard_state.current_term -= 1;
                let own = disk.entries.pop().expect("log should end with the leader's entry");
                assert_eq!(
                    own.position.term,
                    disk.hard_state.current_term + 1,
                    "the last entry must be from the leader's term"
                );
                let committed = disk.hard_state.commit_index;
                disk.hard_state.commit_index = committed.min(disk.last().index);
            }
            self.hosts.insert(id, Host::new(config, disk));
            self.with_verbosity(Verbosity::Nothing, |world| world.drain(id));
        }
        // A replica that has not restarted cannot have made a lease promise in an earlier run, so
        // it does not have to wait before voting.
        let is_restart = words.option("restarted").is_some();
        let lease = words.option("lease").filter(|_| !is_restart);
        let promised = lease.map_or(Duration::ZERO, time);
        let promised = promised.as_nanos() as u64;
        for host in self.hosts.values_mut() {
            host.clock += promised;
        }
        if let Some(leader) = leader {
            self.with_verbosity(Verbosity::Nothing, |world| {
                world.elect(leader, &ids);
                world.settle();
                let host = world.host(leader);
                host.clock = host.raft().deadline().unwrap().as_nanos();
                world.step(leader, Input::Wake);
                world.settle();
            });
        }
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
        let member = match words.words.get(3) {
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
