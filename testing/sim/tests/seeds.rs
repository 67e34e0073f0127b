//! Tests that a few seeds pass and that runs are deterministic.

use littleraft_sim::{Histogram, Options, Report};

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
