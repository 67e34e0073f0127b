//! Runs the model checker and prints the results.

mod arguments;
mod print;

use std::process::ExitCode;

use clap::Parser;
use littleraft_model::{must_be_reached, search};

use arguments::Arguments;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // A panic in the core is reported as a violated invariant.
    std::panic::set_hook(Box::new(|_| {}));
    if explore(&arguments) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Explores all settings until an invariant is violated. Returns whether all invariants hold and,
/// with `--coverage`, all expected situations were reached.
fn explore(arguments: &Arguments) -> bool {
    print::header();
    let mut is_complete = true;
    let mut missed = must_be_reached();
    for cluster in arguments.clusters() {
        let result = search(cluster.clone(), arguments.threads(), arguments.timeout());
        print::row(&cluster, &result);
        if result.violation.is_some() {
            return false;
        }
        is_complete &= result.is_complete;
        missed.retain(|name| !result.reached.contains(name));
    }
    print::missed(&missed);
    is_complete && (missed.is_empty() || !arguments.coverage)
}
