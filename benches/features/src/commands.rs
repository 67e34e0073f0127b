//! The cost of serde's encoding, with which a `StateMachine` receives its commands.

use std::iter::repeat_with;

use littleraft::raw::{Bytes, Encoding};
use littleraft_benches::{Command, Counter, Shop};

use crate::bench::{Bench, Result};
use crate::cluster::Cluster;

pub fn run(bench: &mut Bench) -> Result<()> {
    let typed = Cluster::start(&bench.dir, |builder| builder.start(Shop::default))?;
    let raw = Cluster::start(&bench.dir, |builder| builder.start(Counter::default))?;
    for (lines, target) in [(3, 0.7), (30, 0.5)] {
        let command = Command::order(lines);
        let bytes = Encoding::MESSAGE_PACK.encode(&command)?;
        bench.compare(
            (&format!("struct of {} B, 256 clients", bytes.len()), "writes/s"),
            Some(target),
            |time| typed.rate(256, time, || command.clone()),
            |time| raw.rate(256, time, || Bytes::copy_from_slice(&bytes)),
        )?;
    }
    for size in [100 << 10, 1 << 20] {
        let data: Vec<_> = repeat_with(|| fastrand::u8(..)).take(size).collect();
        bench.compare(
            (&format!("Vec<u8> of {} KiB, 8 clients", size >> 10), "writes/s"),
            Some(0.4),
            |time| typed.rate(8, time, || Command::Numbers(data.clone())),
            |time| typed.rate(8, time, || Command::Bytes(data.clone())),
        )?;
    }
    Ok(())
}
