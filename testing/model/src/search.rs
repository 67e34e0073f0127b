//! The exhaustive search through all states.

use std::time::{Duration, Instant};

use stateright::{Checker, HasDiscoveries, Model};

use crate::action::Action;
use crate::model::Cluster;
use crate::properties::is_invariant;

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Search {
    /// The number of states, including duplicates.
    pub states: usize,
    /// The number of distinct states.
    pub unique: usize,
    /// The maximum number of events on the path to a state.
    pub depth: usize,
    /// The duration of the search.
    pub elapsed: Duration,
    /// Whether all states within the bounds were explored.
    pub is_complete: bool,
    /// The violated invariant, and the events that led to the violation.
    pub violation: Option<(&'static str, Vec<Action>)>,
    /// The names of the expected situations that were reached.
    pub reached: Vec<&'static str>,
}

/// Explores all states breadth-first, until an invariant is violated or the timeout expires.
pub fn search(cluster: Cluster, threads: usize, timeout: Duration) -> Search {
    let started_at = Instant::now();
    let checker = cluster.checker().threads(threads).timeout(timeout);
    let checker = checker.finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    let elapsed = started_at.elapsed();
    let seen = checker.discoveries().into_iter().map(|(name, path)| (name, path.into_actions()));
    let (violation, reached): (Vec<_>, Vec<_>) = seen.partition(|(name, _)| is_invariant(name));
    // Several threads may each find a violation, so report the shortest path.
    let violation = violation.into_iter().min_by_key(|(name, path)| (path.len(), *name));
    let mut reached: Vec<&str> = reached.into_iter().map(|(name, _)| name).collect();
    reached.sort_unstable();
    Search {
        states: checker.state_count(),
        unique: checker.unique_state_count(),
        depth: checker.max_depth(),
        elapsed,
        is_complete: violation.is_none() && elapsed < timeout,
        violation,
        reached,
    }
}
