//! The linearizability checker: it searches for an order of the operations that explains all answers. This is Wing and
//! Gong's search, breadth first along the history.
//!
//! The search goes through the calls and ends of a history in the order of time, and keeps a set of *configurations*. A
//! configuration is one possible past: the value that the register holds, and the pending operations that have taken
//! effect. When an operation ends, only those configurations stay in which it has taken effect by then.
//!
//! Equal configurations are kept once. This is Lowe's memoisation ("Testing for linearizability", 2017). The size of
//! the set depends only on the operations that run at the same time, so a history may have any length.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Call, Held, Operation, Violation};

/// Checks the operations on one key.
///
/// # Errors
/// The violation, if no order of the operations explains their answers.
pub fn check(mut history: Vec<Operation>) -> Result<(), Box<Violation>> {
    history.sort_by_key(|operation| operation.called);
    let is_relevant = is_relevant(&history);
    let mut search = Search::new(&history);
    for event in events(&history) {
        match event {
            Event::Call(which) if is_relevant[which] => search.call(which),
            Event::Call(_) => {}
            Event::End(which) => {
                if let Err(possible) = search.end(which) {
                    return Err(Box::new(Violation {
                        key: history[which].key.clone(),
                        at: which,
                        possible,
                        history,
                    }));
                }
            }
        }
    }
    Ok(())
}

/// Checks the operations on each key by itself.
///
/// # Errors
/// The violations of all keys whose history is not linearizable.
pub fn check_each(history: Vec<Operation>) -> Result<(), Vec<Violation>> {
    let mut by_key: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
    for operation in history {
        let key = operation.key.clone();
        by_key.entry(key).or_default().push(operation);
    }
    let violations = by_key
        .into_values()
        .filter_map(|of_key| check(of_key).err());
    let violations: Vec<Violation> = violations.map(|violation| *violation).collect();
    match violations.is_empty() {
        true => Ok(()),
        false => Err(violations),
    }
}

#[derive(Clone, Copy)]
enum Event {
    Call(usize),
    End(usize),
}

/// Returns the calls and ends in the order of time. At the same moment calls come before ends, so such operations
/// overlap.
fn events(history: &[Operation]) -> Vec<Event> {
    let mut events = Vec::new();
    for (which, operation) in history.iter().enumerate() {
        events.push((operation.called, 0, Event::Call(which)));
        if let Some(ended) = operation.ended {
            events.push((ended.max(operation.called), 1, Event::End(which)));
        }
    }
    events.sort_by_key(|(at, order, _)| (*at, *order));
    events.into_iter().map(|(_, _, event)| event).collect()
}

/// Returns which operations can make a difference. An operation can be left out if its outcome is unknown and no other
/// operation found its value: the operations after it found another value, or replaced its value unseen. Faults leave
/// many operations open, and the search only needs those whose effect may have been seen.
fn is_relevant(history: &[Operation]) -> Vec<bool> {
    let mut seen: BTreeSet<u64> = history
        .iter()
        .filter_map(|operation| operation.found?.0)
        .collect();
    let mut is_relevant: Vec<bool> = history.iter().map(|operation| operation.ended.is_some()).collect();
    for operation in history.iter().filter(|operation| operation.ended.is_some()) {
        seen.extend(compared_with(operation));
    }
    loop {
        let before = seen.len();
        for (which, operation) in history.iter().enumerate() {
            if !is_relevant[which] && operation.written().is_some_and(|value| seen.contains(&value)) {
                is_relevant[which] = true;
                seen.extend(compared_with(operation));
            }
        }
        if seen.len() == before {
            return is_relevant;
        }
    }
}

/// Returns the value that a swap expected. A swap depends on this value even if its answer does not say what it found.
fn compared_with(operation: &Operation) -> Option<u64> {
    match operation.call {
        Call::Swap { expected, .. } => expected.0,
        Call::Get | Call::Put { .. } => None,
    }
}

/// A possible past of the register.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    held: Held,
    /// The pending operations that have taken effect, in rising order.
    applied: Vec<usize>,
}

impl Configuration {
    fn has_applied(&self, which: usize) -> bool {
        self.applied.binary_search(&which).is_ok()
    }

    /// Returns the configuration after this operation takes effect next, if its answer allows that.
    fn after(&self, which: usize, operation: &Operation) -> Option<Self> {
        let held = operation.step(self.held)?;
        let mut applied = self.applied.clone();
        let place = applied
            .binary_search(&which)
            .expect_err("it takes effect once");
        applied.insert(place, which);
        Some(Self { held, applied })
    }

    fn without(mut self, forgotten: &BTreeSet<usize>) -> Self {
        self.applied.retain(|which| !forgotten.contains(which));
        self
    }
}

struct Search<'a> {
    history: &'a [Operation],
    /// The operations that were called, have not ended, and have not taken effect in all configurations.
    pending: BTreeSet<usize>,
    /// The possible pasts. Never empty.
    configurations: BTreeSet<Configuration>,
}

impl<'a> Search<'a> {
    fn new(history: &'a [Operation]) -> Self {
        let first = Configuration {
            held: Held(None),
            applied: Vec::new(),
        };
        Self {
            history,
            pending: BTreeSet::new(),
            configurations: BTreeSet::from([first]),
        }
    }

    fn call(&mut self, which: usize) {
        self.pending.insert(which);
    }

    /// Ends an operation. Keeps only the configurations in which it has taken effect. If there is none, returns the
    /// values that the register may have held.
    fn end(&mut self, which: usize) -> Result<(), Vec<Held>> {
        if !self.pending.contains(&which) {
            // The operation has taken effect in all configurations before.
            return Ok(());
        }
        let configurations = self.configurations_with(which);
        if configurations.is_empty() {
            let possible: BTreeSet<Held> = self
                .configurations
                .iter()
                .map(|configuration| configuration.held)
                .collect();
            return Err(possible.into_iter().collect());
        }
        self.configurations = configurations;
        self.forget_common();
        Ok(())
    }

    /// Returns the configurations in which this operation has taken effect. Other pending operations are applied only
    /// before it, because they can still take effect later.
    fn configurations_with(&self, which: usize) -> BTreeSet<Configuration> {
        let mut with = BTreeSet::new();
        let configurations = self.configurations.iter().cloned();
        let mut unfinished: Vec<Configuration> = configurations
            .map(|configuration| self.with_pending_reads(configuration))
            .collect();
        let mut visited: BTreeSet<Configuration> = unfinished.iter().cloned().collect();
        while let Some(configuration) = unfinished.pop() {
            if configuration.has_applied(which) {
                with.insert(configuration);
                continue;
            }
            let pending = self
                .pending
                .iter()
                .filter(|index| !configuration.has_applied(**index));
            let next = pending.filter_map(|index| configuration.after(*index, &self.history[*index]));
            for next in next.map(|configuration| self.with_pending_reads(configuration)) {
                if visited.insert(next.clone()) {
                    unfinished.push(next);
                }
            }
        }
        with
    }

    /// Applies all pending reads that the register's value allows. This changes nothing for other operations. It saves
    /// the search from trying all orders of concurrent reads.
    fn with_pending_reads(&self, mut configuration: Configuration) -> Configuration {
        let reads = |which: &usize| {
            let operation = &self.history[*which];
            operation.only_reads() && operation.step(configuration.held).is_some()
        };
        let pending = self.pending.iter().copied();
        let new = pending.filter(|index| !configuration.has_applied(*index) && reads(index));
        let new: Vec<usize> = new.collect();
        configuration.applied.extend(new);
        configuration.applied.sort_unstable();
        configuration
    }

    /// Removes the operations that have taken effect in every configuration: the one that has ended, and those of
    /// unknown outcome whose effect was seen.
    fn forget_common(&mut self) {
        let configurations = &self.configurations;
        let in_all = |which: &usize| {
            configurations
                .iter()
                .all(|configuration| configuration.has_applied(*which))
        };
        let forgotten: BTreeSet<usize> = self.pending.iter().copied().filter(in_all).collect();
        self.pending.retain(|which| !forgotten.contains(which));
        let configurations = std::mem::take(&mut self.configurations).into_iter();
        self.configurations = configurations
            .map(|configuration| configuration.without(&forgotten))
            .collect();
    }
}
