//! Tests that a few seeds pass and that runs are deterministic.

use littleraft_sim::{Coverage, Histogram, Options, Report};

fn run(seed: u64) -> Report {
    Histogram::simulate(&Options::default(), seed)
}

#[test]
fn seed_determines_the_run() {
    assert_eq!(run(3), run(3));
    assert_ne!(run(1).hash, run(2).hash);
}

/// `--coverage` only enforces the listed points. As a unit test, this would compile the whole
/// simulation a second time.
#[test]
fn seeds_pass_and_reach_only_listed_coverage_points() {
    let listed = Coverage::listed();
    for seed in 1..=20 {
        let report = run(seed);
        assert_eq!(report.violation, None, "{report:?}");
        assert!(report.committed > 0, "{report:?}");
        for (name, _) in report.coverage.counts() {
            let is_listed = listed.counts().any(|(other, _)| other == name);
            assert!(is_listed, "{name:?} is not listed in COVERAGE_POINTS");
        }
    }
}
