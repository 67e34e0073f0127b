//! A test cluster of three replicas, one of which lags behind and catches up over TCP through a
//! proxy.

use littleraft::Replica;
use littleraft::membership::MemberChange;
use littleraft::raw::RawStateMachine;
use littleraft::status::State;

use super::proxy::Proxy;
use super::{Dir, Journal, Watchdog, members, outcome, test_builder, test_config, timing, until};

/// The id of the lagging replica.
pub const STRAGGLER: u64 = 3;
/// The approximate size of a snapshot.
pub const STATE_BYTES: u64 = 4 << 20;
const COMMANDS: u64 = 60;

/// Three replicas, one of them behind a proxy.
pub struct ProxiedCluster {
    dir: Dir,
    /// The id and the address of each replica.
    members: Vec<(u64, String)>,
    straggler_listens: String,
    pub proxy: Proxy,
    _watchdog: Watchdog,
}

impl ProxiedCluster {
    pub fn new(name: &str) -> Self {
        let mut addresses = members(4);
        let (_, straggler_listens) = addresses.pop().expect("member list should not be empty");
        let (_, proxied) = &addresses[STRAGGLER as usize - 1];
        Self {
            dir: Dir::new(name),
            proxy: Proxy::new(proxied, &straggler_listens),
            members: addresses,
            straggler_listens,
            _watchdog: Watchdog::new(),
        }
    }

    pub fn start<M: RawStateMachine>(&self, id: u64, machine: M) -> Replica<M> {
        let builder = test_builder::<M>(id)
            .data_dir(self.dir.0.join(id.to_string()))
            .timing(timing())
            .config(test_config(|config| {
                config.retained_entries = Some(20);
                // Retain no log for lagging followers. Otherwise, a new leader would assume that
                // the lagging replica is reachable and postpone compaction.
                config.catch_up_bytes = 0;
                config.snapshot_rate = Some(2 * STATE_BYTES);
                config.cache_bytes = 1 << 20;
            }));
        let builder = match id {
            STRAGGLER => builder
                .members(self.members.clone())
                .join([&self.members[0].1])
                .listen(&self.straggler_listens),
            _ => builder.members(self.members[..2].to_vec()),
        };
        builder
            .start_any(super::prepared(machine))
            .expect("replica should start")
    }

    /// Starts the two initial members, and adds the straggler as a learner that is not running.
    pub fn start_pair<M: RawStateMachine>(&self, machine: impl Fn(u64) -> M) -> [Replica<M>; 2] {
        let pair = [1, 2].map(|id| self.start(id, machine(id)));
        let (id, address) = &self.members[STRAGGLER as usize - 1];
        let change = MemberChange::new().add_learner(*id, address);
        outcome(pair[0].change_members(change)).expect("straggler should be added");
        pair
    }

    /// Breaks the lagging replica's connections once it has stored 75% of a snapshot from one of
    /// the `senders`. Returns the number of bytes transferred so far.
    pub fn cut_in_the_middle<M: RawStateMachine>(&self, senders: &[Replica<M>]) -> u64 {
        until("most of the snapshot is stored", || {
            let followers = senders.iter().flat_map(|sender| sender.status().followers);
            followers
                .filter(|follower| follower.id.0 == STRAGGLER)
                .find(|follower| {
                    follower.snapshot_bytes >= STATE_BYTES * 3 / 4 || follower.durable > 0
                })
        });
        self.proxy.cut();
        self.proxy.passed()
    }

    pub fn assert_little_was_resent(&self, before_cut: u64) {
        let passed = self.proxy.passed();
        assert!(passed > STATE_BYTES, "only {passed} bytes were transferred");
        // Chunks that follow a lost one are sent twice.
        let rest = passed - before_cut;
        assert!(
            rest < STATE_BYTES * 3 / 4,
            "{rest} bytes were transferred for a quarter of a snapshot of {STATE_BYTES}"
        );
    }
}

pub fn leader<M: RawStateMachine>(replicas: &[&Replica<M>]) -> usize {
    until("a leader", || {
        let leads = |replica: &&Replica<M>| replica.status().state == State::Leader;
        replicas.iter().position(leads)
    })
}

/// Returns two replicas whose snapshots have the same positions, and whose logs are compacted.
pub fn filled(cluster: &ProxiedCluster) -> [Replica<Journal>; 2] {
    let pair = cluster.start_pair(|_| Journal::default());
    let filling = "x".repeat((STATE_BYTES / COMMANDS) as usize);
    for count in 1..=COMMANDS as usize {
        let command = format!("{count} {filling}");
        assert_eq!(outcome(pair[0].propose(command.into())), Ok(count));
        // The second snapshot compacts the log, so a third one implies that this has happened.
        for replica in pair.iter().filter(|_| count % 20 == 0) {
            let seen = outcome(replica.read(|journal| journal.commands.len()));
            assert_eq!(seen, Ok(count));
            outcome(replica.take_snapshot()).expect("snapshot should be saved");
        }
    }
    pair
}

pub fn assert_caught_up(straggler: &Replica<Journal>, expected: &Replica<Journal>) {
    let all = |journal: &Journal| (journal.commands.clone(), journal.restored > 0);
    let expected = outcome(expected.read(|journal| journal.commands.clone()));
    let (commands, is_restored) = outcome(straggler.read(all)).expect("read should succeed");
    assert!(
        Ok(commands) == expected,
        "the replicas have different commands"
    );
    assert!(is_restored, "the replica did not restore a snapshot");
}
