//! Checks that a watcher receives each event exactly once and in order.

use std::collections::BTreeMap;

/// A write or a deletion of a key.
#[derive(Clone, Debug)]
pub struct Event {
    pub key: String,
    pub revision: i64,
    /// The revision of the key's previous write, or 0 if the key did not exist.
    pub before: i64,
    pub is_deletion: bool,
}

/// Checks the events that one watcher received since the first revision. `remaining` maps the keys
/// that exist at the end to their modification revisions.
///
/// Each event refers to the key's previous write, so gaps can be detected without a list of all
/// writes.
pub fn check(received: &[Event], remaining: &BTreeMap<String, i64>) -> Result<(), String> {
    let mut last = BTreeMap::new();
    let mut newest = 0;
    for event in received {
        if event.revision < newest {
            return Err(format!("received {event:?} after revision {newest}"));
        }
        newest = event.revision;
        let before = if event.is_deletion {
            last.remove(&event.key)
        } else {
            last.insert(event.key.clone(), event.revision)
        };
        if event.before != before.unwrap_or(0) {
            return Err(format!(
                "received {event:?}, but the key's previous revision was {before:?}"
            ));
        }
    }
    let is_different = |key: &&String| last.get(*key) != remaining.get(*key);
    match last.keys().chain(remaining.keys()).find(is_different) {
        Some(key) => Err(format!(
            "the last write received for {key} is {:?}, but the store has {:?}",
            last.get(key),
            remaining.get(key)
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns events for two keys: one is deleted and recreated, and the other is deleted at the
    /// end.
    fn history() -> Vec<Event> {
        let events = [
            ("a", 2, 0, false),
            ("b", 2, 0, false),
            ("a", 3, 2, false),
            ("a", 4, 3, true),
            ("a", 5, 0, false),
            ("a", 6, 5, false),
            ("b", 7, 2, true),
        ];
        let event = |(key, revision, before, is_deletion): (&str, _, _, _)| Event {
            key: key.into(),
            revision,
            before,
            is_deletion,
        };
        events.map(event).into()
    }

    fn check(received: &[Event]) -> Result<(), String> {
        super::check(received, &BTreeMap::from([("a".into(), 6)]))
    }

    #[test]
    fn complete_ordered_history_passes() {
        assert_eq!(check(&history()), Ok(()));
    }

    #[test]
    fn missing_repeated_or_reordered_event_is_detected() {
        for number in 0..history().len() {
            let mut missing = history();
            missing.remove(number);
            assert!(check(&missing).is_err(), "without {number}");
            let mut repeated = history();
            repeated.insert(number, history()[number].clone());
            assert!(check(&repeated).is_err(), "{number} repeated");
        }
        // The first two events have the same revision.
        for number in 2..history().len() {
            let mut late = history();
            late.swap(number - 1, number);
            assert!(check(&late).is_err(), "{number} reordered");
        }
    }

    #[test]
    fn gap_spanning_delete_and_recreate_is_detected() {
        let mut gap = history();
        gap.drain(3..5);
        assert!(check(&gap).is_err());
    }
}
