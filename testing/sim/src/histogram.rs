//! A small, correct state machine that the command-line tool runs. It also serves as an example.

use std::collections::BTreeMap;
use std::io;
use std::io::Read;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use littleraft::Context;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};

use crate::report::Report;
use crate::settings::Options;
use crate::simulation::Failed;
use crate::simulation::runs::Simulation;

/// A state machine that counts how often each byte was proposed, and responds with the new count.
/// Some bytes start a timer, which removes the count of the highest byte.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram(
    pub BTreeMap<u8, u64>,
    /// The deadline of the timer, in milliseconds since the Unix epoch.
    Option<u64>,
);

impl Histogram {
    /// Creates the simulation that the command-line tool runs.
    pub fn simulation(options: &Options) -> Simulation<'static, Self> {
        let mut simulation = Simulation::new(Self::default, |chance| vec![chance.below(200) as u8]);
        simulation.options = options.clone();
        simulation
    }

    /// Runs one seed of that [simulation](Self::simulation).
    // Because this function is not generic, `Simulation<Histogram>` is compiled only in this crate,
    // instead of in every binary.
    #[inline(never)]
    pub fn simulate(options: &Options, seed: u64) -> Report {
        Self::simulation(options).run(seed)
    }

    /// [Shrinks](Simulation::shrink) a failed run of that simulation.
    #[inline(never)]
    pub fn shrink(options: &Options, report: &Report) -> Option<Failed> {
        Self::simulation(options).shrink(report)
    }
}

impl RawStateMachine for Histogram {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<u64>> = Some(Encoding::MESSAGE_PACK);

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<u64> {
        if command[0] % 10 == 9 {
            let now = context.time.duration_since(UNIX_EPOCH).unwrap_or_default();
            self.1 = Some(now.as_millis() as u64 + u64::from(command[0]));
        }
        let count = self.0.entry(command[0]).or_default();
        *count += 1;
        Ok(*count)
    }
    fn next_deadline(&self) -> Option<SystemTime> {
        Some(UNIX_EPOCH + Duration::from_millis(self.1?))
    }
    fn on_timer(&mut self, _: &Context) {
        self.0.pop_last();
        self.1 = None;
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        let pairs = self
            .0
            .iter()
            .flat_map(|(byte, count)| [*byte].into_iter().chain(count.to_le_bytes()));
        let deadline = self.1.into_iter().flat_map(u64::to_le_bytes);
        Ok(pairs.chain(deadline).collect())
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        let count = |pair: &[u8]| {
            u64::from_le_bytes(pair[1..].try_into().expect("count should be 8 bytes long"))
        };
        let pairs = bytes.chunks_exact(9);
        self.1 = pairs.remainder().try_into().ok().map(u64::from_le_bytes);
        self.0 = pairs.map(|pair| (pair[0], count(pair))).collect();
        Ok(())
    }
    fn digest(&self) -> Option<u64> {
        let fold = |sum: u64, (byte, count): (&u8, &u64)| {
            (sum ^ u64::from(*byte) ^ count << 8).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        Some(self.0.iter().fold(self.1.unwrap_or(1), fold))
    }
}
