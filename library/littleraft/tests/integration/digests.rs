//! Tests for digest comparison. A replica must stop if its state diverges from the state of a
//! majority.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use littleraft::disk::MemoryDisk;
use littleraft::error::StopReason;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::status::{Campaign, Event, RaftEvent, State};
use littleraft::{Context, Replica};

use crate::common::{VirtualTime, outcome, test_builder, test_config, timing, until};

/// A state machine that sums the lengths of its commands. The sum is shared with the test, which
/// can corrupt it.
struct Sum(Arc<AtomicU64>);

impl RawStateMachine for Sum {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<u64> {
        let length = command.len() as u64;
        Ok(self.0.fetch_add(length, Ordering::SeqCst) + length)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.load(Ordering::SeqCst).to_le_bytes().to_vec())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        self.0.store(u64::from_le_bytes(bytes), Ordering::SeqCst);
        Ok(())
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0.load(Ordering::SeqCst))
    }
}

struct Sums {
    replicas: Vec<Replica<Sum>>,
    states: Vec<Arc<AtomicU64>>,
    /// The number of leadership transfers.
    transfers: Arc<AtomicU64>,
    _time: VirtualTime,
}

/// The interval between two comparisons.
const INTERVAL: Duration = Duration::from_millis(50);

impl Sums {
    fn new(count: u64) -> Self {
        let time = VirtualTime::start();
        let states: Vec<Arc<AtomicU64>> = (0..count).map(|_| Arc::default()).collect();
        let transfers = Arc::<AtomicU64>::default();
        let replicas = (1..=count).zip(&states).map(|(id, state)| {
            let transfers = transfers.clone();
            let hear = move |event: &Event| {
                if let Event::Raft(RaftEvent::ElectionStarted(Campaign::Transfer(_))) = event {
                    transfers.fetch_add(1, Ordering::SeqCst);
                }
            };
            let builder = test_builder::<Sum>(id)
                .members((1..=count).map(|id| (id, id.to_string())))
                .timing(timing())
                .disk(MemoryDisk::new())
                .observer(hear)
                .config(test_config(|config| {
                    config.digest_interval = INTERVAL;
                    config.stop_on_divergence = true;
                }));
            builder
                .start(crate::common::prepared(Sum(state.clone())))
                .expect("replica should start")
        });
        Self {
            replicas: replicas.collect(),
            states,
            transfers,
            _time: time,
        }
    }

    /// Returns the leader's position in the list.
    fn leader(&self) -> usize {
        until("a leader", || {
            let leads = |replica: &Replica<Sum>| replica.status().state == State::Leader;
            self.replicas.iter().position(leads)
        })
    }

    /// Proposes an empty command to trigger a comparison, because digests are compared only after
    /// new commands have been applied.
    fn write_nothing(&self, at: usize) {
        outcome(self.replicas[at].propose("".into())).expect("a majority should be up");
    }

    fn flip_a_bit(&self, at: usize) {
        self.states[at].fetch_xor(1 << 40, Ordering::SeqCst);
    }

    /// Waits for this replica's next matching digest, and returns its index.
    fn compare(&self, at: usize) -> u64 {
        let replica = &self.replicas[at];
        let before = replica.status().last_matching_digest;
        self.write_nothing(at);
        until("the states are compared", || {
            let matching = replica.status().last_matching_digest;
            (matching > before).then_some(matching)
        })
    }
}

#[test]
fn flipped_bit_stops_leader() {
    let cluster = Sums::new(3);
    let leader = cluster.leader();
    let answer = cluster.replicas[leader].propose(Bytes::from_static(b"three"));
    assert_eq!(outcome(answer), Ok(5));
    (0..3).for_each(|at| _ = cluster.compare(at));
    cluster.flip_a_bit(leader);
    cluster.write_nothing((leader + 1) % 3);
    let reason = until("the divergence is detected", || {
        cluster.replicas[leader].status().stopped
    });
    assert!(matches!(reason, StopReason::Diverged { .. }), "{reason}");
    assert!(reason.to_string().contains("diverged from the majority"));
    // A diverged leader transfers leadership before it stops.
    let has_handed_over = || cluster.transfers.load(Ordering::SeqCst) > 0;
    until("a successor", || has_handed_over().then_some(()));
    // The other replicas are intact and continue.
    let other = (leader + 1) % 3;
    until("an intact replica is the leader", || {
        let new = cluster.replicas[other].status().leader?;
        (new != cluster.replicas[leader].status().id).then_some(())
    });
    assert_eq!(
        outcome(cluster.replicas[other].propose("more".into())),
        Ok(9)
    );
    cluster.compare(other);
}
