//! The linearizability checker, which searches for an order of the operations that explains all
//! responses. It is Wing and Gong's algorithm, run breadth-first along the history.
//!
//! The search processes invocations and responses in chronological order, and maintains a set of
//! *configurations*. Each consists of a register value and the pending operations that have taken
//! effect. When an operation completes, only the configurations in which it has taken effect are
//! kept.
//!
//! Equal configurations are merged, as in Lowe's memoization ("Testing for linearizability", 2017).
//! The size of the set depends only on the concurrent operations, so a history can have any length.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Call, Content, Operation, Violation};

/// Checks the operations on one key.
///
/// # Errors
///
/// Returns a violation if no order of the operations explains their responses.
pub fn check(mut history: Vec<Operation>) -> Result<(), Box<Violation>> {
    history.sort_by_key(|operation| operation.invoked_at);
    let is_relevant = relevant_operations(&history);
    let mut search = Search::new(&history);
    for event in events(&history) {
        match event {
            Event::Invocation(index) if is_relevant[index] => search.invoke(index),
            Event::Invocation(_) => {}
            Event::Completion(index) => {
                if let Err(possible) = search.complete(index) {
                    return Err(Box::new(Violation {
                        key: history[index].key.clone(),
                        at: index,
                        possible,
                        history,
                    }));
                }
            }
        }
    }
    Ok(())
}

/// Checks the operations on each key separately.
///
/// # Errors
///
/// Returns the violations of all keys whose history is not linearizable.
pub fn check_each(history: Vec<Operation>) -> Result<(), Vec<Violation>> {
    let mut by_key: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
    for operation in history {
        let key = operation.key.clone();
        by_key.entry(key).or_default().push(operation);
    }
    let violations = by_key.into_values().filter_map(|operations| check(operations).err());
    let violations: Vec<Violation> = violations.map(|violation| *violation).collect();
    if violations.is_empty() { Ok(()) } else { Err(violations) }
}

#[derive(Clone, Copy)]
enum Event {
    Invocation(usize),
    Completion(usize),
}

/// Returns the invocations and responses in chronological order. If an invocation and a response
/// have the same timestamp, the invocation comes first, so that the two operations are treated as
/// concurrent.
fn events(history: &[Operation]) -> Vec<Event> {
    let mut events = Vec::new();
    for (index, operation) in history.iter().enumerate() {
        events.push((operation.invoked_at, Event::Invocation(index)));
        if let Some(completed_at) = operation.completed_at {
            events.push((completed_at.max(operation.invoked_at), Event::Completion(index)));
        }
    }
    events.sort_by_key(|(at, event)| (*at, matches!(event, Event::Completion(_))));
    events.into_iter().map(|(_, event)| event).collect()
}

/// Returns which operations can affect the result. An operation with an unknown outcome can be
/// omitted if no other operation observed its value. Faults leave many operations unfinished, so
/// omitting these operations speeds up the search considerably.
fn relevant_operations(history: &[Operation]) -> Vec<bool> {
    let mut seen: BTreeSet<u64> =
        history.iter().filter_map(|operation| operation.found?.0).collect();
    let mut is_relevant: Vec<bool> =
        history.iter().map(|operation| operation.completed_at.is_some()).collect();
    for operation in history.iter().filter(|operation| operation.completed_at.is_some()) {
        seen.extend(compared_with(operation));
    }
    loop {
        let before = seen.len();
        for (index, operation) in history.iter().enumerate() {
            if !is_relevant[index] && operation.written().is_some_and(|value| seen.contains(&value))
            {
                is_relevant[index] = true;
                seen.extend(compared_with(operation));
            }
        }
        if seen.len() == before {
            return is_relevant;
        }
    }
}

/// Returns the value that a compare-and-swap expected. The operation depends on this value even if
/// its response does not include the register's previous value.
fn compared_with(operation: &Operation) -> Option<u64> {
    match operation.call {
        Call::CompareAndSwap { expected, .. } => expected.0,
        Call::Get | Call::Put { .. } => None,
    }
}

/// A possible state of the register, given the history so far.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    content: Content,
    /// The pending operations that have taken effect, in ascending order.
    applied: Vec<usize>,
}

impl Configuration {
    fn has_applied(&self, index: usize) -> bool {
        self.applied.binary_search(&index).is_ok()
    }

    /// Returns the configuration after this operation takes effect, if that is consistent with its
    /// response.
    fn after(&self, index: usize, operation: &Operation) -> Option<Self> {
        let content = operation.step(self.content)?;
        let mut applied = self.applied.clone();
        let position =
            applied.binary_search(&index).expect_err("operation should not be applied yet");
        applied.insert(position, index);
        Some(Self { content, applied })
    }

    fn without(mut self, forgotten: &BTreeSet<usize>) -> Self {
        self.applied.retain(|index| !forgotten.contains(index));
        self
    }
}

struct Search<'a> {
    history: &'a [Operation],
    /// The operations that were invoked, have not completed, and have not taken effect in all
    /// configurations.
    pending: BTreeSet<usize>,
    /// The possible configurations. Never empty.
    configurations: BTreeSet<Configuration>,
}

impl<'a> Search<'a> {
    fn new(history: &'a [Operation]) -> Self {
        let first = Configuration { content: Content(None), applied: Vec::new() };
        Self { history, pending: BTreeSet::new(), configurations: BTreeSet::from([first]) }
    }

    fn invoke(&mut self, index: usize) {
        self.pending.insert(index);
    }

    /// Completes an operation, and keeps only the configurations in which the operation has taken
    /// effect. If no such configuration exists, returns the values that the register may have held.
    fn complete(&mut self, index: usize) -> Result<(), Vec<Content>> {
        if !self.pending.contains(&index) {
            // The operation has already taken effect in all configurations.
            return Ok(());
        }
        let configurations = self.configurations_with(index);
        if configurations.is_empty() {
            let possible: BTreeSet<Content> =
                self.configurations.iter().map(|configuration| configuration.content).collect();
            return Err(possible.into_iter().collect());
        }
        self.configurations = configurations;
        self.forget_common();
        Ok(())
    }

    /// Returns the configurations in which this operation has taken effect. The search only tries
    /// orders in which other pending operations take effect before this operation. Orders in which
    /// they take effect after it are explored in a later step.
    fn configurations_with(&self, index: usize) -> BTreeSet<Configuration> {
        let mut result = BTreeSet::new();
        let mut unfinished: Vec<Configuration> = self
            .configurations
            .iter()
            .cloned()
            .map(|configuration| self.with_pending_reads(configuration))
            .collect();
        let mut visited: BTreeSet<Configuration> = unfinished.iter().cloned().collect();
        while let Some(configuration) = unfinished.pop() {
            if configuration.has_applied(index) {
                result.insert(configuration);
                continue;
            }
            let pending = self.pending.iter().filter(|index| !configuration.has_applied(**index));
            let next =
                pending.filter_map(|index| configuration.after(*index, &self.history[*index]));
            for next in next.map(|configuration| self.with_pending_reads(configuration)) {
                if visited.insert(next.clone()) {
                    unfinished.push(next);
                }
            }
        }
        result
    }

    /// Applies all pending reads that match the register's value. A read does not affect other
    /// operations, so applying it immediately is safe and avoids trying every order of concurrent
    /// reads.
    fn with_pending_reads(&self, mut configuration: Configuration) -> Configuration {
        let is_matching_read = |index: &usize| {
            let operation = &self.history[*index];
            operation.only_reads() && operation.step(configuration.content).is_some()
        };
        let pending = self.pending.iter().copied();
        let new =
            pending.filter(|index| !configuration.has_applied(*index) && is_matching_read(index));
        let new: Vec<usize> = new.collect();
        configuration.applied.extend(new);
        configuration.applied.sort_unstable();
        configuration
    }

    /// Removes the operations that have taken effect in every configuration. These are the
    /// operation that just completed, and any operations with an unknown outcome whose effect has
    /// been observed.
    fn forget_common(&mut self) {
        let configurations = &self.configurations;
        let in_all = |index: &usize| {
            configurations.iter().all(|configuration| configuration.has_applied(*index))
        };
        let forgotten: BTreeSet<usize> = self.pending.iter().copied().filter(in_all).collect();
        self.pending.retain(|index| !forgotten.contains(index));
        let configurations = std::mem::take(&mut self.configurations).into_iter();
        self.configurations =
            configurations.map(|configuration| configuration.without(&forgotten)).collect();
    }
}
