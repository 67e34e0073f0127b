//! Runs seeds until one fails, and prints a command that reproduces the failure.

mod arguments;
mod print;

use std::ops::ControlFlow;
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use littleraft_sim::{Histogram, Report, in_order};

use arguments::Arguments;
use print::Tally;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // Silence the panic hook. A panic is already reported as a violation together with its seed,
    // and the default hook would print the panic again for every shrinking attempt.
    std::panic::set_hook(Box::new(|_| {}));
    let started_at = Instant::now();
    let mut tally = Tally::default();
    let visit = |report: &Report| {
        tally.add(report);
        print::report(report, &arguments);
        let has_failed = report.violation.is_some() && !arguments.keep_going;
        if has_failed || arguments.has_expired(started_at.elapsed()) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    };
    let options = arguments.options();
    let run = |seed| Histogram::simulate(&options, seed);
    in_order(arguments.range(), arguments.jobs(), run, visit);
    print::tally(&tally, started_at.elapsed(), &arguments);
    let is_uncovered = arguments.coverage && tally.coverage.first_missed().is_some();
    if tally.failed.is_empty() && !is_uncovered { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
