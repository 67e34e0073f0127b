//! Tests for digest comparison. A replica must stop if its state diverges from the state of a
//! majority.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use littleraft::internal::FatalCause;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::status::{Campaign, Event};
use littleraft::{Context, Replica};

use crate::common::hosts::{Hosts, await_status, await_stop, find_leader};
use crate::common::{prepared, test_config, until, wait};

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

/// Proposes an empty command to trigger a comparison, because digests are compared only after new
/// commands have been applied.
fn trigger_comparison(replica: &Replica<Sum>) {
    wait(replica.propose("".into())).expect("a majority should be up");
}

/// Waits for the replica's next matching digest.
fn compare(replica: &Replica<Sum>) {
    let before = replica.status().last_matching_digest;
    trigger_comparison(replica);
    await_status(replica, |status| status.last_matching_digest > before);
}

#[test]
fn flipped_bit_stops_leader() {
    let hosts = Hosts::new();
    let states: [Arc<AtomicU64>; 3] = Default::default();
    let has_transferred = Arc::new(AtomicBool::new(false));
    let replicas = [1, 2, 3].map(|id| {
        let has_transferred = has_transferred.clone();
        let observer = move |event: &Event| {
            if let Event::ElectionStarted { cause: Campaign::Transfer(_), .. } = event {
                has_transferred.store(true, Ordering::SeqCst);
            }
        };
        let config = test_config(|config| {
            config.digest_interval = Some(Duration::from_millis(50));
            config.stop_on_divergence = true;
        });
        let machine = prepared(Sum(states[id as usize - 1].clone()));
        let builder = hosts.initial(id, 3).observer(observer).config(config);
        hosts.track(builder.start(machine).unwrap())
    });
    let index = find_leader(&replicas);
    let leader = &replicas[index];
    let other = &replicas[(index + 1) % 3];
    assert_eq!(wait(leader.propose("three".into())), Ok(5));
    replicas.iter().for_each(compare);

    states[index].fetch_xor(1 << 40, Ordering::SeqCst);
    trigger_comparison(other);
    let reason = await_stop(leader);
    assert!(matches!(reason.fatal_cause(), Some(FatalCause::Diverged { .. })), "{reason}");
    assert!(reason.to_string().contains("diverged from the majority"));

    // A diverged leader transfers leadership before it stops.
    until("a transfer", || has_transferred.load(Ordering::SeqCst));
    // The other replicas are intact and continue.
    await_status(other, |status| status.leader.is_some_and(|new| new != leader.id()));
    assert_eq!(wait(other.propose("more".into())), Ok(9));
    compare(other);
}
