//! A test cluster of three replicas, one of which lags behind and catches up over TCP through a
//! proxy.

use littleraft::Replica;
use littleraft::membership::MemberChange;
use littleraft::raw::RawStateMachine;

use super::hosts::Hosts;
use super::proxy::Proxy;
use super::{Journal, prepared, test_config, until_some, wait};

/// The id of the lagging replica.
pub const STRAGGLER: u64 = 3;
/// The approximate size of a snapshot.
pub const STATE_BYTES: u64 = 4 << 20;
const COMMANDS: u64 = 60;
/// The host at whose address the straggler listens, while the proxy has its recorded address.
const BEHIND_PROXY: u64 = 4;

/// Three replicas, one of them behind a proxy.
pub struct ProxiedCluster {
    pub proxy: Proxy,
    hosts: Hosts,
}

impl ProxiedCluster {
    pub fn new() -> Self {
        let hosts = Hosts::tcp();
        let proxy = Proxy::new(hosts.address(STRAGGLER), hosts.address(BEHIND_PROXY));
        // Slow down the end of the snapshot, so that `interrupt_transfer` has many seconds to act.
        proxy.throttle_after(STATE_BYTES * 13 / 16);
        Self { proxy, hosts }
    }

    pub fn start<M: RawStateMachine>(&self, id: u64, machine: M) -> Replica<M> {
        let hosts = &self.hosts;
        let builder = hosts.builder(id).config(test_config(|config| {
            config.retained_entries = Some(20);
            // Retain no log for lagging followers. Otherwise, a new leader would assume that
            // the lagging replica is reachable and postpone compaction.
            config.catch_up_bytes = 0;
            config.snapshot_rate = Some(2 * STATE_BYTES);
            config.cache_bytes = 1 << 20;
        }));
        let builder = match id {
            STRAGGLER => builder
                .members(hosts.members(3))
                .join([hosts.address(1)])
                .listen(hosts.address(BEHIND_PROXY)),
            _ => builder.members(hosts.members(2)),
        };
        builder.start_any(prepared(machine)).expect("replica should start")
    }

    /// Starts the two initial members, and adds the straggler as a learner that is not running.
    pub fn start_pair<M: RawStateMachine>(&self, machine: impl Fn(u64) -> M) -> [Replica<M>; 2] {
        let pair = [1, 2].map(|id| self.start(id, machine(id)));
        let address = self.hosts.address(STRAGGLER);
        let change = MemberChange::new().add_learner(STRAGGLER, address);
        wait(pair[0].change_members(change)).expect("straggler should be added");
        pair
    }

    /// Breaks the lagging replica's connections once it has stored 75% of a snapshot from one of
    /// the `senders`. Returns the number of bytes transferred so far.
    pub fn interrupt_transfer<M: RawStateMachine>(&self, senders: &[Replica<M>]) -> u64 {
        let follower = until_some("most of the snapshot is stored", || {
            let followers = senders.iter().flat_map(|sender| sender.status().followers);
            followers.filter(|follower| follower.id.0 == STRAGGLER).find(|follower| {
                follower.snapshot_bytes >= STATE_BYTES * 3 / 4 || follower.durable > 0
            })
        });
        self.proxy.cut();
        assert_eq!(follower.durable, 0, "the transfer finished before the cut");
        self.proxy.forwarded_bytes()
    }

    pub fn assert_little_was_resent(&self, bytes_before_cut: u64) {
        let forwarded_bytes = self.proxy.forwarded_bytes();
        assert!(forwarded_bytes > STATE_BYTES, "only {forwarded_bytes} bytes were transferred");
        // Chunks that follow a lost one are sent twice.
        let after_cut = forwarded_bytes - bytes_before_cut;
        assert!(
            after_cut < STATE_BYTES * 3 / 4,
            "{after_cut} bytes were transferred for a quarter of a snapshot of {STATE_BYTES}"
        );
    }
}

/// Returns two replicas whose snapshots have the same positions, and whose logs are compacted.
pub fn start_compacted_pair(cluster: &ProxiedCluster) -> [Replica<Journal>; 2] {
    let pair = cluster.start_pair(|_| Journal::default());
    let padding = "x".repeat((STATE_BYTES / COMMANDS) as usize);
    for count in 1..=COMMANDS as usize {
        let command = format!("{count} {padding}");
        assert_eq!(wait(pair[0].propose(command.into())), Ok(count));
        // Take three snapshots. The second triggers compaction, and waiting for the third ensures
        // that it has finished.
        for replica in pair.iter().filter(|_| count % 20 == 0) {
            let length = wait(replica.read(|journal| journal.commands.len()));
            assert_eq!(length, Ok(count));
            wait(replica.take_snapshot()).expect("snapshot should be saved");
        }
    }
    pair
}

pub fn assert_caught_up(straggler: &Replica<Journal>, expected: &Replica<Journal>) {
    let all = |journal: &Journal| (journal.commands.clone(), journal.restored > 0);
    let expected = wait(expected.read(|journal| journal.commands.clone()));
    let (commands, is_restored) = wait(straggler.read(all)).expect("read should succeed");
    assert!(Ok(commands) == expected, "the replicas have different commands");
    assert!(is_restored, "the replica did not restore a snapshot");
}
