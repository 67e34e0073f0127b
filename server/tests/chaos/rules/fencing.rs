//! Checks fencing: once a lock has a new holder, writes that are conditional on an earlier holder's
//! lock key must fail.

/// Evidence that a client held the lock at a revision: either the client acquired the lock at that
/// revision, or a write that was conditional on its lock key succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquisition {
    pub revision: i64,
    /// The creation revision of the client's lock key. Clients acquire the lock in the order of
    /// these revisions.
    pub guard: i64,
}

/// Checks that the lock never returned to an earlier holder.
pub fn check(mut acquisitions: Vec<Acquisition>) -> Result<(), String> {
    acquisitions.sort_by_key(|acquisition| acquisition.revision);
    let regression = acquisitions.windows(2).find(|pair| pair[1].guard < pair[0].guard);
    match regression {
        Some(pair) => Err(format!(
            "the lock had moved on at {:?}, but an earlier holder acted at {:?}",
            pair[0], pair[1]
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HISTORY: [(i64, i64); 5] = [(6, 5), (9, 5), (12, 8), (13, 8), (20, 11)];

    fn acquisition((revision, guard): (i64, i64)) -> Acquisition {
        Acquisition { revision, guard }
    }

    #[test]
    fn valid_history_passes_in_any_order() {
        let history = HISTORY.into_iter().rev().map(acquisition);
        assert_eq!(check(history.collect()), Ok(()));
    }

    #[test]
    fn write_by_previous_holder_is_detected() {
        let mut history: Vec<Acquisition> = HISTORY.into_iter().map(acquisition).collect();
        history.push(acquisition((14, 5)));
        assert!(check(history).is_err());
    }
}
