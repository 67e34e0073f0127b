//! Alternates between a feature and its baseline.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use littleraft_benches::{Bound, Report, Spread};

pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

pub struct Bench {
    pub report: Report,
    pub rounds: usize,
    /// The length of each measurement of a rate.
    pub time: Duration,
    pub dir: PathBuf,
}

impl Bench {
    /// Reports two rates, and checks that their ratio reaches the `target`, if there is one.
    pub fn compare(
        &mut self,
        (name, unit): (&str, &str),
        target: Option<f64>,
        mut feature: impl FnMut(Duration) -> Result<f64>,
        mut baseline: impl FnMut(Duration) -> Result<f64>,
    ) -> Result<()> {
        let (mut rates, mut baselines) = (Vec::new(), Vec::new());
        for round in 0..self.rounds {
            // A run can slow down the next, so each side goes first in turn.
            for is_feature in [round % 2 == 0, round % 2 == 1] {
                if is_feature {
                    rates.push(feature(self.time)?);
                } else {
                    baselines.push(baseline(self.time)?);
                }
            }
        }
        self.report.figure(name, unit, Spread::of(&rates));
        self.report.figure(&format!("{name}: baseline"), unit, Spread::of(&baselines));
        let (name, ratio) = (format!("{name}: ratio"), Spread::of_ratios(&rates, &baselines));
        match target {
            Some(target) => self.report.check(&name, "times", ratio, Bound::AtLeast(target)),
            None => self.report.figure(&name, "times", ratio),
        }
        Ok(())
    }
}
