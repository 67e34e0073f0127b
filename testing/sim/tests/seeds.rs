//! Tests that a few seeds pass and that runs are deterministic.

use littleraft_sim::{Coverage, Histogram, Options, Report};

fn run(seed: u64) -> Report {
    Histogram::simulate(&Options::default(), seed)
}

#[test]
fn ten_seeds_pass() {
    for seed in 1..=10 {
        let report = run(seed);
        assert_eq!(report.violation, None, "{report:?}");
        assert!(report.committed > 0, "{report:?}");
    }
}

#[test]
fn seed_determines_the_run() {
    assert_eq!(run(3), run(3));
    assert_ne!(run(1).hash, run(2).hash);
}

/// `--coverage` only enforces the listed points. As a unit test, this would compile the whole
/// simulation a second time.
#[test]
fn all_coverage_points_are_listed() {
    let listed = Coverage::listed();
    for seed in 1..=20 {
        for (name, _) in run(seed).coverage.counts() {
            let is_listed = listed.counts().any(|(other, _)| other == name);
            assert!(is_listed, "{name:?} is not listed in REACHED");
        }
    }
}
