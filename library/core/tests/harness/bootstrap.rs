//! The initial state of the replicas.

use std::time::Duration;

use littleraft_core::{
    Config, HardState, Identity, Input, InstanceId, Leases, LogId, Member, Membership, ReplicaId,
    SnapshotMeta, Vote,
};

use super::machine::{Disk, Machine};
use super::parse::{Words, log, number, time};
use super::world::{Verbosity, World};

/// The instance id of a cluster that exists when the scenario starts. The option `new` omits it.
const INSTANCE: InstanceId = InstanceId {
    cluster: 9,
    created: 0,
    random: 0,
};

impl World {
    pub(super) fn group(&mut self, words: &Words<'_>) {
        let ids: Vec<u64> = words.words[1..].iter().map(|id| number(id)).collect();
        let unbound = words.option("unbound").is_some();
        let witnesses = words.option("witnesses").unwrap_or_default();
        let is_witness = |id: u64| {
            witnesses
                .split(',')
                .any(|witness| witness == id.to_string())
        };
        let initial_members = ids.iter().map(|&id| Member {
            directory_id: (!unbound).then_some(100 + id),
            witness: is_witness(id),
            ..Member::voter(id, format!("replica {id}"))
        });
        let initial_members: Vec<Member> = initial_members.collect();
        let leader = words.number("leader");
        for id in ids.iter().copied() {
            let identity = Identity {
                cluster: 9,
                replica: ReplicaId(id),
                directory_id: 100 + id,
                incarnation: 1,
                initial_members: initial_members.clone(),
            };
            let mut config = Config::new(&identity);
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
            config.bootstrap_wait = words.option("asks").map_or(Duration::ZERO, time);
            config.leases = words.option("lease").map(|longest| Leases {
                longest: time(longest),
                drift: Duration::ZERO,
            });
            let base = SnapshotMeta {
                position: LogId::default(),
                membership: Membership {
                    instance: words.option("new").is_none().then_some(INSTANCE),
                    ..Membership::initial(initial_members.clone())
                },
                ..SnapshotMeta::default()
            };
            let mut disk = Disk {
                base,
                ..Disk::default()
            };
            set_disk(&mut disk, words);
            if leader.is_some() {
                // The election will increment the term, and the new leader will append an entry.
                disk.hard_state.term -= 1;
                let own = disk
                    .entries
                    .pop()
                    .expect("log should end with the leader's entry");
                assert_eq!(
                    own.position.term,
                    disk.hard_state.term + 1,
                    "the last entry must be from the leader's term"
                );
                let committed = disk.hard_state.committed;
                disk.hard_state.committed = committed.min(disk.last().index);
            }
            self.machines.insert(id, Machine::new(config, disk));
            self.with_verbosity(Verbosity::Nothing, |world| world.drain(id));
        }
        // A replica that has not restarted cannot have made a lease promise in an earlier run, so
        // it does not have to wait before voting.
        let is_restart = words.option("restarted").is_some();
        let lease = words.option("lease").filter(|_| !is_restart);
        let promised = lease.map_or(Duration::ZERO, time);
        let promised = promised.as_nanos() as u64;
        self.machines
            .values_mut()
            .for_each(|machine| machine.clock += promised);
        if let Some(leader) = leader {
            self.with_verbosity(Verbosity::Nothing, |world| {
                world.elect(leader, &ids);
                world.settle();
                let machine = world.machine(leader);
                machine.clock = machine.raft().deadline().unwrap();
                world.step(leader, Input::Wake);
                world.settle();
            });
        }
    }

    pub(super) fn set_state(&mut self, words: &Words<'_>) {
        let machine = self.machine(words.id(1));
        let mut disk = machine.disk.clone();
        set_disk(&mut disk, words);
        let starts = machine.starts;
        *machine = Machine::new(machine.config.clone(), disk);
        machine.starts += starts;
        self.with_verbosity(Verbosity::Nothing, |world| world.drain(words.id(1)));
    }

    pub(super) fn join(&mut self, words: &Words<'_>) {
        let id = words.id(1);
        let any = self
            .machines
            .values()
            .next()
            .expect("cluster should exist before `join`");
        let directory_id = match words.words.get(3) {
            Some(directory_id) => number(directory_id),
            None => 100 + id,
        };
        let config = Config {
            id: ReplicaId(id),
            directory_id,
            incarnation: 1,
            seed: id,
            has_joined: words.option("initial_members").is_none(),
            requests_readmission: words.option("heals").is_some(),
            witness: words.option("witness").is_some(),
            ..any.config.clone()
        };
        let mut disk = Disk::default();
        if let Some(initial_members) = words.option("initial_members") {
            let initial_members = initial_members.split(',').map(number);
            let initial_members =
                initial_members.map(|id| Member::voter(id, format!("replica {id}")));
            disk.base.membership = Membership::initial(initial_members);
        }
        let machine = Machine::new(config, disk);
        self.machines.insert(id, machine);
        self.with_verbosity(Verbosity::Nothing, |world| world.drain(id));
    }
}

fn set_disk(disk: &mut Disk, words: &Words<'_>) {
    if let Some(text) = words.option("log") {
        disk.entries = log(text);
    }
    let last = disk.last();
    disk.hard_state = HardState {
        term: words
            .number("term")
            .unwrap_or(last.term.max(disk.hard_state.term)),
        vote: words
            .number("vote")
            .map(|id| Vote::new(ReplicaId(id), 100 + id)),
        committed: words
            .number("committed")
            .unwrap_or(disk.hard_state.committed),
        ..disk.hard_state
    };
}
