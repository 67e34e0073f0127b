//! The cost of serde's encoding, with which a `StateMachine` receives its commands.

use std::hint::black_box;
use std::iter::repeat_with;

use littleraft::raw::{Bytes, Encoding};
use littleraft::{Context, StateMachine};
use littleraft_benches::Counter;
use serde::{Deserialize, Serialize};

use crate::bench::{Bench, Result};
use crate::cluster::Cluster;

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Numbers(Vec<u8>),
    Bytes(#[serde(with = "serde_bytes")] Vec<u8>),
    Order { id: u64, customer: String, address: String, coupon: Option<String>, lines: Vec<Line> },
}

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    article: String,
    quantity: u32,
    unit_price_cents: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Shop(u64);

impl StateMachine for Shop {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, command: Command, _: &Context) -> u64 {
        black_box(command);
        self.0 += 1;
        self.0
    }
}

pub fn run(bench: &mut Bench) -> Result<()> {
    let typed = Cluster::start(&bench.dir, |builder| builder.start(Shop::default))?;
    let raw = Cluster::start(&bench.dir, |builder| builder.start(Counter::default))?;
    for (lines, target) in [(3, 0.7), (30, 0.5)] {
        let command = order(lines);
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

fn order(lines: u32) -> Command {
    let line = |quantity| Line { article: "SKU-0012345".into(), quantity, unit_price_cents: 1999 };
    Command::Order {
        id: 1_000_000,
        customer: "customer@example.com".into(),
        address: "12 Example Street, London".into(),
        coupon: None,
        lines: (1..=lines).map(line).collect(),
    }
}
