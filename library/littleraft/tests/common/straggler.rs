//! A test cluster of three replicas, one of which lags behind and catches up over TCP through a
//! proxy.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::sync::atomic::Ordering;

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
const COMMANDS: u64 = 62;

/// Three replicas, one of them behind a proxy.
pub struct TestCluster {
    dir: Dir,
    /// The id and the address of each replica.
    members: Vec<(u64, String)>,
    straggler_listens: String,
    pub proxy: Proxy,
    _watchdog: Watchdog,
}

impl TestCluster {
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
                (config.snapshot_entries, config.retained_entries) = (20, Some(20));
                // Retain no log for lagging followers. Otherwise, a new leader would assume that the
                // lagging replica is reachable and postpone compaction.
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

    /// Waits until the newest snapshot is saved. A replica takes no further snapshot while one is
    /// being saved, so without this wait the two replicas would take their snapshots at different
    /// positions.
    fn await_saved(&self, replica: &Replica<Journal>, saved: &mut BTreeSet<OsString>) {
        let taken = outcome(replica.read(|journal| journal.taken.load(Ordering::SeqCst)));
        let taken = taken.expect("read should succeed");
        let dir = self.dir.0.join(replica.id().to_string());
        until("all snapshots are saved", || {
            let files = fs::read_dir(dir.join("snapshots")).into_iter().flatten();
            let names = files.flatten().map(|file| file.file_name());
            saved.extend(names.filter(|name| name.to_string_lossy().ends_with(".snapshot")));
            (saved.len() >= taken).then_some(())
        });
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

/// Returns two replicas that have applied the commands one at a time, so that their snapshots have
/// the same positions. Their logs are compacted.
pub fn filled(cluster: &TestCluster) -> [Replica<Journal>; 2] {
    let pair = cluster.start_pair(|_| Journal::default());
    let filling = "x".repeat((STATE_BYTES / COMMANDS) as usize);
    let mut saved = [BTreeSet::new(), BTreeSet::new()];
    for count in 1..=COMMANDS as usize {
        let command = format!("{count} {filling}");
        assert_eq!(outcome(pair[0].propose(command.into())), Ok(count));
        for (replica, saved) in pair.iter().zip(&mut saved) {
            let seen = outcome(replica.read(|journal| journal.commands.len()));
            assert_eq!(seen, Ok(count));
            cluster.await_saved(replica, saved);
        }
    }
    // The log is compacted once the second snapshot is saved, so a third snapshot implies that
    // compaction has happened.
    assert!(saved.iter().all(|saved| saved.len() >= 3), "{saved:?}");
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
