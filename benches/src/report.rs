//! The report of a benchmark: lines of text during the run, or one JSON object at the end.

use std::process::ExitCode;

use serde_json::{Map, Value, json};

use crate::figures::Spread;

/// The pass threshold of a measurement.
#[derive(Clone, Copy, Debug)]
pub enum Bound {
    /// The lowest allowed value.
    AtLeast(f64),
    /// The highest allowed value.
    AtMost(f64),
}

impl Bound {
    fn holds(self, figure: f64) -> bool {
        match self {
            Self::AtLeast(bound) => figure >= bound,
            Self::AtMost(bound) => figure <= bound,
        }
    }

    fn text(self) -> String {
        match self {
            Self::AtLeast(bound) => format!("at least {bound}"),
            Self::AtMost(bound) => format!("at most {bound}"),
        }
    }
}

/// The measurements of one run.
pub struct Report {
    json: bool,
    figures: Map<String, Value>,
    missed: u32,
}

impl Report {
    /// Creates an empty report. With `json` it prints nothing until the end.
    pub fn new(benchmark: &str, json: bool) -> Self {
        let mut figures = Map::new();
        figures.insert("benchmark".into(), benchmark.into());
        Self { json, figures, missed: 0 }
    }

    /// Prints a line, unless the report is JSON.
    pub fn print(&self, line: &str) {
        if !self.json {
            println!("{line}");
        }
    }

    /// Reports a measurement without a threshold.
    pub fn figure(&mut self, name: &str, unit: &str, spread: Spread) {
        self.print(&format!("{name:<44} {spread} {unit}"));
        let Spread { median, low, high } = spread;
        let value = json!({ "unit": unit, "median": median, "low": low, "high": high });
        self.figures.insert(name.into(), value);
    }

    /// Reports a measurement that must satisfy `bound`.
    pub fn check(&mut self, name: &str, unit: &str, spread: Spread, bound: Bound) {
        let met = bound.holds(spread.median);
        self.missed += u32::from(!met);
        let verdict = if met { "met" } else { "MISSED" };
        let bound = bound.text();
        self.print(&format!("{name:<44} {spread} {unit}, bar {bound}: {verdict}"));
        let Spread { median, low, high } = spread;
        let value = json!({
            "unit": unit, "median": median, "low": low, "high": high, "bar": bound, "met": met
        });
        self.figures.insert(name.into(), value);
    }

    /// Prints the JSON object, if requested. Returns a failure code if a threshold was missed.
    pub fn finish(self) -> ExitCode {
        if self.json {
            println!("{}", Value::Object(self.figures));
        }
        if self.missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}
