//! The situations that runs must reach. A test checks that this list is complete.

use std::collections::BTreeMap;

use super::checks::SITUATIONS;
use super::damage::Damage;
use super::fault::Fault;
use crate::coverage::Coverage;

/// The situations besides the faults themselves.
const REACHED: &[&str] = &[
    "clocks ran at different speeds",
    "reads were allowed to rely on clocks",
    "the other side committed during a change of members",
    "a replaced leader of a joint membership was asked to read",
    "a leader was elected",
    "a replica came back, and its leader stayed",
    "a leader was lost, and no call with it",
    "a command was applied in a later term than its call",
    "a snapshot hid the outcome of a command",
    "a command was tried again",
    "a disk failed",
    "a disk hung for ever, and the others went on",
    "a write waited for room",
    "a forged message arrived",
    "a leader got entries that its log had dropped meanwhile",
    "a copy of a directory asked for votes",
    "a copy of a directory asked for a renewal",
    "a read failed while a replica ran",
    "a read failed at a start",
    "the power went during a start",
    "a replica was removed",
    "a replica was told falsely that it was removed",
    "a replica stopped in order",
    "another was heard to lead",
    "all agreed on a timing",
    "a replica was preferred",
    "a member only learned",
    "a replica took another's place",
    "a replica joined by one address",
    "a replica that asked again was expected",
    "a replica was found at an address that was not recorded",
    "two replicas swapped their addresses",
    "all replicas but one moved at once",
    "a session was forgotten",
    "a disk was wiped",
    "damage was found",
    "a lost replica was replaced",
    "a replica returned under its old id",
    "damaged data was moved aside",
    "a disk was wiped during its repair",
    "a disk was wiped before its damaged data was given up",
    "a disk was damaged during its repair",
    "a member has healed",
    "a state was fetched before a start",
    "a new directory was needed by a replica that was away",
    "a write began during a flush",
    "a majority was lost",
    "a recovery was cut short",
    "a snapshot was begun",
    "a snapshot was gone on with",
    "a snapshot was gone on with after a restart",
    "a snapshot was gone on with from another sender",
    "a witness dropped what was settled",
    "a witness was told where to begin",
    "a witness handed leadership over",
    "a condition of a command failed",
    "the conditions of a command held",
    "members of the version expected were changed",
    "reads of what is newest",
    "a leader was replaced while it was confirmed",
    "a loss was remembered under the next leader",
    "questions to the leader",
    "reads by token",
    "stale reads",
];

/// Returns how often each situation was reached.
pub(super) fn coverage(reached: &BTreeMap<&'static str, u64>) -> Coverage {
    let faults = Fault::ALL.into_iter().map(Fault::name);
    let damage = Damage::ALL.into_iter().map(Damage::name);
    let others = [REACHED, SITUATIONS].concat();
    let all = faults.chain(damage).chain(others);
    let mut coverage = Coverage::of(all);
    let counts = reached.iter();
    counts.for_each(|(name, count)| coverage.count(name, *count));
    coverage
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{Histogram, Simulation};

    /// `--coverage` only requires the situations in the list.
    #[test]
    fn whatever_is_counted_is_listed() {
        let listed = coverage(&BTreeMap::new());
        let listed: BTreeSet<&str> = listed.counts().map(|(name, _)| name).collect();
        let command = |chance: &mut crate::Chance<'_>| vec![chance.below(200) as u8];
        let passed = Simulation::new(Histogram::default, command).run_all(1..=20);
        for name in passed.expect("it is a good machine").reached.keys() {
            assert!(listed.contains(name), "{name:?} is not listed in REACHED");
        }
    }
}
