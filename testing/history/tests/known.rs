//! Tests with histories that are known to be valid or invalid. Each row is one operation.

mod text;

use littleraft_history::check;
use text::parse;

/// The columns are the client, the invocation time, the completion time (`?` if unknown), the
/// request, and the response after `=`.
const GOOD: &[(&str, &[&str])] = &[
    ("an empty history", &[]),
    ("a new register is empty", &["a 0 1 get = -"]),
    ("sequential operations", &["a 0 1 put 1", "a 2 3 get = 1", "a 4 5 put 2", "b 6 7 get = 2"]),
    ("a concurrent read observes the write", &["a 0 10 put 1", "b 2 4 get = 1"]),
    ("a concurrent read misses the write", &["a 0 10 put 1", "b 2 4 get = -"]),
    (
        "two concurrent reads, before and after the write",
        &["a 0 10 put 1", "b 2 4 get = -", "b 5 6 get = 1"],
    ),
    ("concurrent writes in reverse order", &["a 0 10 put 1", "b 1 9 put 2", "c 11 12 get = 1"]),
    ("concurrent writes in invocation order", &["a 0 10 put 1", "b 1 9 put 2", "c 11 12 get = 2"]),
    (
        "readers agree on the order of concurrent writes",
        &["a 0 10 put 1", "b 0 10 put 2", "c 1 3 get = 2", "d 4 6 get = 1", "c 11 12 get = 1"],
    ),
    ("operations with a shared endpoint overlap", &["a 0 5 put 1", "b 5 6 get = -"]),
    ("an unknown write took effect", &["a 0 ? put 1", "b 5 6 get = 1"]),
    ("an unknown write did not take effect", &["a 0 ? put 1", "b 5 6 get = -"]),
    (
        "an unknown write took effect late",
        &["a 0 ? put 1", "b 5 6 get = -", "b 7 8 put 2", "b 9 10 get = 1"],
    ),
    (
        "an unknown write was overwritten before any read",
        &["a 0 ? put 1", "b 1 2 put 2", "b 3 4 get = 2"],
    ),
    ("an unknown read has no effect", &["a 0 1 put 1", "b 2 ? get", "b 3 4 get = 1"]),
    ("a successful swap", &["a 0 1 put 1", "b 2 3 swap 1 2 = 1", "a 4 5 get = 2"]),
    (
        "a failed swap returns the current value",
        &["a 0 1 put 1", "b 2 3 swap 7 2 = 1", "a 4 5 get = 1"],
    ),
    (
        "one of two concurrent swaps succeeds",
        &["a 0 1 put 1", "a 2 9 swap 1 2 = 1", "b 2 9 swap 1 3 = 2"],
    ),
    ("a swap creates the first value", &["a 0 1 swap - 1 = -", "a 2 3 get = 1"]),
    (
        "a put returns the previous value",
        &["a 0 9 put 1 = 2", "b 0 9 put 2 = -", "a 10 11 get = 1"],
    ),
    (
        "an unknown swap is only observed through another unknown swap",
        &["a 0 1 put 1", "a 2 ? swap 1 2", "b 3 ? swap 2 3", "c 9 10 get = 3"],
    ),
    (
        "an unknown write is observed and later overwritten",
        &["a 0 ? put 1", "b 1 2 get = 1", "b 3 4 put 2", "b 5 6 get = 2", "b 7 8 get = 2"],
    ),
    (
        "a write takes effect in all configurations before it completes",
        &["a 0 20 put 1", "b 1 2 get = 1", "b 3 4 put 2", "b 21 22 get = 2"],
    ),
];

/// Each invalid history is followed by the index of the row that cannot be explained.
const BAD: &[(&str, &[&str], usize)] = &[
    ("a value that was never written", &["a 0 1 get = 1"], 0),
    ("a stale read", &["a 0 1 put 1", "a 2 3 put 2", "b 4 5 get = 1"], 2),
    ("a lost write", &["a 0 1 put 1", "b 2 3 get = -"], 1),
    ("a read of a future write", &["a 0 1 get = 1", "b 2 3 put 1"], 0),
    ("non-monotonic reads", &["a 0 10 put 1", "b 1 2 get = 1", "c 3 4 get = -"], 2),
    (
        "readers disagree on the order of concurrent writes",
        &["a 0 10 put 1", "b 0 10 put 2", "c 1 2 get = 1", "d 3 4 get = 2", "c 5 6 get = 1"],
        4,
    ),
    (
        "an unknown write is observed and then disappears",
        &["a 0 ? put 1", "b 1 2 get = 1", "b 3 4 get = -"],
        2,
    ),
    (
        "an unknown write takes effect twice",
        &["a 0 ? put 1", "b 1 2 get = 1", "b 3 4 put 2", "b 5 6 get = 1"],
        3,
    ),
    ("an unknown write is observed before its invocation", &["b 1 2 get = 1", "a 3 ? put 1"], 0),
    (
        "two swaps from the same value",
        &["a 0 1 put 1", "a 2 3 swap 1 2 = 1", "b 4 5 swap 1 3 = 1"],
        2,
    ),
    (
        "two concurrent swaps both succeed",
        &["a 0 1 put 1", "a 2 9 swap 1 2 = 1", "b 2 9 swap 1 3 = 1"],
        2,
    ),
    ("a failed swap takes effect", &["a 0 1 put 1", "b 2 3 swap 7 2 = 1", "a 4 5 get = 2"], 2),
    ("a successful swap has no effect", &["a 0 1 put 1", "b 2 3 swap 1 2 = 1", "a 4 5 get = 1"], 2),
    ("two puts replace the same value", &["a 0 9 put 1 = -", "b 0 9 put 2 = -"], 1),
    (
        "an observed unknown swap is reverted",
        &["a 0 1 put 1", "a 2 ? swap 1 2", "c 3 4 get = 2", "c 5 6 get = 1"],
        3,
    ),
];

#[test]
fn good_histories_are_accepted() {
    for (name, rows) in GOOD {
        if let Err(violation) = check(parse(rows)) {
            panic!("{name}: {violation}");
        }
    }
}

#[test]
fn bad_histories_are_rejected_at_the_right_operation() {
    for (name, rows, at) in BAD {
        let Err(violation) = check(parse(rows)) else {
            panic!("{name} was accepted");
        };
        assert_eq!(violation.at, *at, "{name}: {violation}");
    }
}

#[test]
fn violation_shows_the_history_and_possible_values() {
    let stale = parse(&["1 0 1000000 put 1", "1 2000000 ? put 2", "2 4000000 5500000 get = -"]);
    let violation = check(stale).expect_err("lost write should be detected");
    let expected = "\
        the history of \"k\" is not linearizable: when the marked operation ended, \
        the register may have held 1
           0.000 to 1.000        client 1: put 1
           2.000 to ?            client 1: put 2
>>>        4.000 to 5.500        client 2: get, found nothing
";
    let lines =
        |text: &str| text.lines().map(|line| line.trim_end().to_owned()).collect::<Vec<_>>();
    assert_eq!(lines(&violation.to_string()), lines(expected));
}

/// Many reads become concurrent when clients wait for a partitioned leader. Trying every order of
/// these reads would be infeasible.
#[test]
fn sixty_concurrent_reads_are_checked_quickly() {
    let read_of = |value: &'static str| move |at: u64| format!("a {at} 100 get = {value}");
    let reads = (1..30).map(read_of("1")).chain((30..60).map(read_of("2")));
    let mut rows = vec!["a 0 1 put 1".to_owned(), "b 2 99 put 2".to_owned()];
    rows.extend(reads);
    let read = |rows: &[String]| check(parse(&rows.iter().map(String::as_str).collect::<Vec<_>>()));
    read(&rows).expect("history should be linearizable");
    rows.push("c 101 102 get = 1".to_owned());
    read(&rows).expect_err("stale read should be detected");
}
