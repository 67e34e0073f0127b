//! A small, correct state machine that the command-line tool runs. It also serves as an example.

use std::collections::BTreeMap;
use std::io::{self, Read};

use littleraft::Context;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};

use crate::{Options, Report, Simulation};

/// A state machine that counts how often each byte was proposed, and responds with the new count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram(pub BTreeMap<u8, u64>);

impl Histogram {
    /// Creates the simulation that the command-line tool runs.
    pub fn simulation(options: &Options) -> Simulation<'static, Self> {
        let mut simulation = Simulation::new(Self::default, |chance| vec![chance.below(200) as u8]);
        simulation.options = options.clone();
        simulation
    }

    /// Runs one seed of that [simulation](Self::simulation).
    // Because this function is not generic, debug builds compile `Simulation<Histogram>` only in
    // this crate, instead of in every test binary.
    pub fn simulate(options: &Options, seed: u64) -> Report {
        Self::simulation(options).run(seed)
    }
}

impl RawStateMachine for Histogram {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<u64>> = Some(Encoding::MESSAGE_PACK);

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<u64> {
        let count = self.0.entry(command[0]).or_default();
        *count += 1;
        Ok(*count)
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        let pairs = self.0.iter();
        let pairs = pairs.flat_map(|(byte, count)| [*byte].into_iter().chain(count.to_le_bytes()));
        Ok(pairs.collect())
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        let count = |pair: &[u8]| {
            u64::from_le_bytes(pair[1..].try_into().expect("count should be 8 bytes long"))
        };
        let pairs = bytes.chunks(9).map(|pair| (pair[0], count(pair)));
        self.0 = pairs.collect();
        Ok(())
    }
    fn digest(&self) -> Option<u64> {
        let fold = |sum: u64, (byte, count): (&u8, &u64)| {
            (sum ^ u64::from(*byte) ^ count << 8).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        Some(self.0.iter().fold(1, fold))
    }
}
