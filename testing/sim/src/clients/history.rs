//! Checks linearizability. The history is modeled as a single register: each command writes its
//! tag, and each read returns the last tag written.

use std::collections::BTreeMap;

use littleraft_history::{Call, Content, Operation, check};

use crate::report::Violation;
use crate::state_machine::ledger::Ledger;

/// The number of operations printed before and after the offending one.
const OPERATIONS_SHOWN: usize = 30;

/// The start and end times of all operations, in simulated nanoseconds.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) now: u64,
    /// The start and end time of each command. A command without an end time has an unknown
    /// outcome.
    commands: BTreeMap<u64, (u64, Option<u64>)>,
    reads: Vec<Read>,
}

#[derive(Debug)]
struct Read {
    invoked_at: u64,
    completed_at: u64,
    /// The last index that the read observed.
    applied: u64,
}

impl History {
    /// Records the first submission of a command.
    pub(crate) fn record_call(&mut self, tag: u64) {
        self.commands.insert(tag, (self.now, None));
    }

    pub(crate) fn record_acknowledgment(&mut self, tag: u64) {
        if let Some((_, completed_at)) = self.commands.get_mut(&tag) {
            completed_at.get_or_insert(self.now);
        }
    }

    /// Records the result of a read that started at `invoked_at`.
    pub(crate) fn record_read(&mut self, invoked_at: u64, applied: u64) {
        let completed_at = self.now;
        self.reads.push(Read { invoked_at, completed_at, applied });
    }

    /// Checks the whole history. All replicas agree on the order of commands, so the value that
    /// each command overwrote is known.
    pub(crate) fn check(&self, ledger: &Ledger) -> Result<(), Violation> {
        let mut value = Content(None);
        let mut writes = Vec::new();
        let mut history = Vec::new();
        for (index, tag) in ledger.commands() {
            let (invoked_at, completed_at) = self.commands[&tag];
            let call = Call::Put { value: tag };
            history.push(operation(history.len(), call, invoked_at, completed_at, value));
            value = Content(Some(tag));
            writes.push((index, value));
        }
        for read in &self.reads {
            let seen = writes.partition_point(|(index, _)| *index <= read.applied);
            let found = seen.checked_sub(1).map_or(Content(None), |last| writes[last].1);
            let completed_at = Some(read.completed_at);
            history.push(operation(history.len(), Call::Get, read.invoked_at, completed_at, found));
        }
        check(history).map_err(|violation| with_context(*violation))
    }
}

/// Creates an operation. Each operation has its own client.
fn operation(
    client: usize,
    call: Call,
    invoked_at: u64,
    completed_at: Option<u64>,
    found: Content,
) -> Operation {
    Operation {
        client: client as u64,
        key: "the last command".into(),
        call,
        invoked_at,
        completed_at,
        found: Some(found),
    }
}

/// Trims the history to the operations around the violation.
fn with_context(mut violation: littleraft_history::Violation) -> Violation {
    violation.history.truncate(violation.at + OPERATIONS_SHOWN);
    let before = violation.at.saturating_sub(OPERATIONS_SHOWN);
    violation.history.drain(..before);
    violation.at -= before;
    Violation { invariant: "linearizability", description: violation.to_string() }
}

#[cfg(test)]
mod tests {
    use littleraft::raw::Bytes;

    use super::*;
    use crate::state_machine::ledger::{Applied, Incarnation};

    /// Each read is valid in isolation, but the second read observes an older state than the first.
    #[test]
    fn non_monotonic_read_is_detected() {
        let mut ledger = Ledger::default();
        let applied = Applied {
            term: 1,
            tag: 1,
            command: Bytes::new(),
            response: String::new(),
            digest: None,
            by: Incarnation { id: 1, number: 1 },
        };
        ledger.record(5, applied);
        let mut history = History::default();
        history.record_call(1);
        history.now = 10;
        history.record_read(0, 5);
        assert_eq!(history.check(&ledger), Ok(()));
        history.now = 20;
        history.record_read(11, 4);
        let violation = history.check(&ledger).expect_err("second read should be stale");
        assert_eq!(violation.invariant, "linearizability");
    }
}
