//! The invariants of the model, and the situations that a search must reach to be meaningful.

use stateright::{Expectation, Property};

use crate::invariants::Invariant;
use crate::model::Cluster;
use crate::reads::ReadPath;
use crate::state::State;

pub(crate) fn properties() -> Vec<Property<Cluster>> {
    let invariants = [
        invariant::<0>(),
        invariant::<1>(),
        invariant::<2>(),
        invariant::<3>(),
        invariant::<4>(),
        invariant::<5>(),
        invariant::<6>(),
        invariant::<7>(),
        invariant::<8>(),
    ];
    let reached = [
        Property::sometimes("a leader is elected", |cluster: &Cluster, state: &State| {
            state.history.leaders.len() > cluster.leaders_at_start()
        }),
        Property::sometimes("leadership changes", |_, state: &State| {
            state.history.leaders.len() > 1
        }),
        Property::sometimes("a command is committed", |_, state: &State| {
            state.history.has_command()
        }),
        Property::sometimes("two terms have committed entries", |_, state: &State| {
            state.history.committed_terms() > 1
        }),
        Property::sometimes("a membership change completes", |_, state: &State| {
            state.history.has_change()
        }),
        Property::sometimes("a leader answers a read", |_, state: &State| {
            state.history.reads.paths.contains(&ReadPath::Leader)
        }),
        Property::sometimes("a lease answers a read", |_, state: &State| {
            state.history.reads.paths.contains(&ReadPath::Lease)
        }),
        Property::sometimes("a follower answers a read", |_, state: &State| {
            state.history.reads.paths.contains(&ReadPath::Follower)
        }),
        Property::sometimes("a snapshot is installed", |_, state: &State| {
            state.history.has_installed
        }),
        Property::sometimes("a wiped voter is replaced", |_, state: &State| {
            state.replicas.iter().any(|(replica, _)| replica.has_replaced_a_voter())
        }),
    ];
    invariants.into_iter().chain(reached).collect()
}

/// Returns the property that the invariant with this number holds.
fn invariant<const NUMBER: usize>() -> Property<Cluster> {
    let (_, name) = Invariant::ALL[NUMBER];
    Property::always(name, |_, state: &State| state.violation != Some(Invariant::ALL[NUMBER].0))
}

/// Returns whether the property with this name is an invariant.
pub(crate) fn is_invariant(name: &str) -> bool {
    properties()
        .into_iter()
        .any(|property| property.name == name && property.expectation == Expectation::Always)
}

/// Returns the names of the situations that a search through all settings must reach.
pub fn must_be_reached() -> Vec<&'static str> {
    let selected =
        properties().into_iter().filter(|property| property.expectation == Expectation::Sometimes);
    selected.map(|property| property.name).collect()
}
