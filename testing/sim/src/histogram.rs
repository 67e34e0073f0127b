//! A small, correct state machine that the command-line tool runs. It also serves as an example.

use std::collections::BTreeMap;
use std::io;
use std::io::Read;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{Buf, BufMut};
use littleraft::Context;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};

use crate::report::Report;
use crate::settings::Options;
use crate::simulation::Failed;
use crate::simulation::runs::Simulation;

/// The size of a byte and its count in a snapshot.
const RECORD_BYTES: usize = 1 + size_of::<u64>();
/// The multiplier of Fibonacci hashing, which spreads each change over the bits of the digest.
const DIGEST_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A state machine that counts how often each byte was proposed, and responds with the new count.
/// Some bytes start a timer, which removes the count of the highest byte.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    /// The number of times that each byte was proposed.
    pub counts: BTreeMap<u8, u64>,
    /// The deadline of the timer, in milliseconds since the Unix epoch.
    deadline_millis: Option<u64>,
}

impl Histogram {
    /// Creates the simulation that the command-line tool runs.
    pub fn simulation(options: &Options) -> Simulation<'static, Self> {
        let mut simulation = Simulation::new(Self::default, |random| vec![random.below(200) as u8]);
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
        let Some(&byte) = command.first() else {
            return Err(invalid_data("command is empty"));
        };
        if byte % 10 == 9 {
            let now = context.time.duration_since(UNIX_EPOCH).unwrap_or_default();
            self.deadline_millis = Some(now.as_millis() as u64 + u64::from(byte));
        }
        let count = self.counts.entry(byte).or_default();
        *count += 1;
        Ok(*count)
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        Some(UNIX_EPOCH + Duration::from_millis(self.deadline_millis?))
    }

    fn on_timer(&mut self, _: &Context) {
        self.counts.pop_last();
        self.deadline_millis = None;
    }

    /// Writes one record for each byte, followed by the deadline if the timer is set.
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        let mut snapshot: Vec<u8> = Vec::new();
        for (&byte, &count) in &self.counts {
            snapshot.put_u8(byte);
            snapshot.put_u64_le(count);
        }
        if let Some(deadline) = self.deadline_millis {
            snapshot.put_u64_le(deadline);
        }
        Ok(snapshot)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        let mut rest = bytes.as_slice();
        let mut restored = Self::default();
        while rest.len() >= RECORD_BYTES {
            let byte = rest.get_u8();
            restored.counts.insert(byte, rest.get_u64_le());
        }
        if rest.len() == size_of::<u64>() {
            restored.deadline_millis = Some(rest.get_u64_le());
        } else if !rest.is_empty() {
            return Err(invalid_data("snapshot ends in the middle of a record"));
        }
        *self = restored;
        Ok(())
    }

    fn digest(&self) -> Option<u64> {
        let mut digest = self.deadline_millis.unwrap_or(1);
        for (&byte, &count) in &self.counts {
            digest = (digest ^ u64::from(byte) ^ (count << 8)).wrapping_mul(DIGEST_MULTIPLIER);
        }
        Some(digest)
    }
}

fn invalid_data(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
