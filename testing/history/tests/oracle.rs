//! Compares the checker with a brute-force oracle on thousands of small histories.

use fastrand::Rng;
use littleraft_history::{Call, Content, Operation, check};

const HISTORIES: u64 = 50_000;

#[test]
fn checker_agrees_with_brute_force() {
    let mut rejected = 0;
    for seed in 0..HISTORIES {
        let history = random_history(&mut Rng::with_seed(seed));
        let expected = any_order_explains(&history, Content(None), &mut Vec::new());
        let found = check(history.clone());
        assert_eq!(found.is_ok(), expected, "seed {seed}: {history:#?} {found:?}");
        rejected += u64::from(found.is_err());
    }
    let min = HISTORIES / 10;
    let max = HISTORIES * 9 / 10;
    assert!(
        (min..max).contains(&rejected),
        "{rejected} histories were rejected, so they are not varied enough"
    );
}

/// Tries every order of the operations. Each operation must come after all operations that
/// completed before it was invoked. An operation with an unknown outcome may be omitted.
fn any_order_explains(history: &[Operation], content: Content, done: &mut Vec<usize>) -> bool {
    let remaining: Vec<usize> = (0..history.len()).filter(|index| !done.contains(index)).collect();
    if remaining.iter().all(|index| history[*index].completed_at.is_none()) {
        return true;
    }
    remaining.iter().any(|&next| {
        let must_wait = remaining.iter().any(|other| {
            let completed_at = history[*other].completed_at;
            completed_at.is_some_and(|completed_at| completed_at < history[next].invoked_at)
        });
        let Some(after) = step(&history[next], content).filter(|_| !must_wait) else {
            return false;
        };
        done.push(next);
        let explained = any_order_explains(history, after, done);
        done.pop();
        explained
    })
}

fn step(operation: &Operation, content: Content) -> Option<Content> {
    let is_consistent = operation.found.is_none_or(|found| found == content);
    let after = match operation.call {
        Call::Get => content,
        Call::Put { value } => Content(Some(value)),
        Call::CompareAndSwap { expected, value } => {
            if expected == content {
                Content(Some(value))
            } else {
                content
            }
        }
    };
    is_consistent.then_some(after)
}

/// Returns a random history of up to six operations that use only a few distinct values. Many
/// operations overlap, some write the same value, and some have an unknown outcome.
fn random_history(random: &mut Rng) -> Vec<Operation> {
    let count = random.u64(1..=6);
    (0..count).map(|client| random_operation(random, client)).collect()
}

fn random_operation(random: &mut Rng, client: u64) -> Operation {
    let value = random.u64(1..=3);
    let call = match random.u64(..3) {
        0 => Call::Get,
        1 => Call::Put { value },
        _ => Call::CompareAndSwap { expected: random_content(random), value },
    };
    let invoked_at = random.u64(..12);
    let has_completed = random.u64(..4) > 0;
    let reports_content = call == Call::Get || random.bool();
    Operation {
        client,
        key: "k".into(),
        call,
        invoked_at,
        completed_at: has_completed.then(|| invoked_at + random.u64(..8)),
        found: (has_completed && reports_content).then(|| random_content(random)),
    }
}

fn random_content(random: &mut Rng) -> Content {
    let value = random.u64(..4);
    Content((value > 0).then_some(value))
}
