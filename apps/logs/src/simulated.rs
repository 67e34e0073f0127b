//! Simulation test: all replicas must have the same lines despite crashes, power loss and message
//! loss.

use std::sync::Arc;

use littleraft_sim::{SimDisk, Simulation, WorkloadRng};

use crate::files::ChunkStore;
use crate::line::{Batch, Labels, Record, Time};
use crate::logs::Retention;
use crate::machine::{Command, Machine};

fn random_push(random: &mut WorkloadRng<'_>) -> Vec<u8> {
    let app = ["mail", "web", "db"][random.below(3) as usize];
    let labels = Labels::from_iter([("app".to_owned(), app.to_owned())]);
    let mut lines = Vec::new();
    for number in 0..random.below(4) {
        lines.push(Record {
            time: random.below(50),
            text: format!("line {number}"),
            metadata: Labels::from_iter([("id".to_owned(), random.below(9).to_string())]),
        });
    }
    let idempotency_key = [random.below(200) as u8; 16];
    let idempotency_key = (random.below(2) == 0).then_some(idempotency_key);
    let streams = vec![(labels, lines)];
    // All timestamps are in 1970, so only the size limit removes lines. The low size limit also
    // keeps chunks small.
    let retention = Retention {
        age: u64::MAX / 2,
        bytes: 2_000 + random.below(2_000),
    };
    Command::Push {
        batches: vec![Batch {
            idempotency_key,
            deduplicate: random.below(2) == 0,
            streams,
        }],
        initial: retention.into(),
    }
    .to_bytes()
}

#[test]
fn replicas_agree_on_all_lines() {
    let open = |disk: &SimDisk| {
        let files = ChunkStore::open(Arc::new(disk.clone()), "machine/lines".into())?;
        let machine = Machine::new(files);
        // Every file must be readable after a crash.
        for unit in machine.logs.read_units(0..Time::MAX, false, |_| true) {
            unit.read()?;
        }
        Ok(machine)
    };
    Simulation::durable(open, random_push)
        .run_all(1..=20)
        .unwrap();
}
