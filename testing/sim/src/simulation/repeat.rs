//! Reproduces a failed run through an environment variable, so that the test does not have to be
//! modified.

use std::{env, thread};

use crate::settings::Options;

/// The environment variable that holds the seed, faults, duration and number of replicas.
const VARIABLE: &str = "LITTLE_RAFT_REPEAT";

/// Returns a command that reproduces this run in the current test or binary, with tracing enabled.
pub(super) fn command(seed: u64, options: &Options) -> String {
    let run = encode(seed, options);
    let package = env::var("CARGO_PKG_NAME");
    let thread = thread::current();
    match (package, thread.name()) {
        (Ok(package), Some(test)) if test != "main" => {
            format!("{VARIABLE}={run} cargo test -p {package} {test} -- --exact --nocapture")
        }
        _ => {
            let program: Vec<String> = env::args().collect();
            format!("{VARIABLE}={run} {}", program.join(" "))
        }
    }
}

/// Returns the run specified by the environment variable, if it is set.
///
/// # Panics
///
/// Panics if the value is malformed.
pub(super) fn requested_run() -> Option<(u64, Options)> {
    let run = env::var(VARIABLE).ok()?;
    let decoded = decode(&run);
    Some(decoded.unwrap_or_else(|| {
        panic!("invalid {VARIABLE}={run}; use the value printed by a failed run")
    }))
}

fn encode(seed: u64, options: &Options) -> String {
    let (low, high) = options.replicas.unwrap_or((0, 0));
    let faults = &options.faults;
    let fault_ms = options.fault_ms;
    format!("{seed}:{fault_ms}:{low}:{high}:{faults}")
}

fn decode(run: &str) -> Option<(u64, Options)> {
    let mut parts = run.splitn(5, ':');
    let mut number = || parts.next()?.parse().ok();
    let seed = number()?;
    let fault_ms = number()?;
    let low = number()?;
    let high = number()?;
    let options = Options {
        replicas: (low > 0).then_some((low, high)),
        faults: parts.next()?.parse().ok()?,
        fault_ms,
        trace: true,
        ..Options::default()
    };
    Some((seed, options))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_encoding_round_trips() {
        let mut options = Options {
            replicas: Some((3, 5)),
            faults: "kill,all-lose-power".parse().expect("fault names should be valid"),
            fault_ms: 5_333,
            trace: true,
            ..Options::default()
        };
        assert_eq!(decode(&encode(7, &options)), Some((7, options.clone())));
        options.replicas = None;
        options.faults = "none".parse().expect("`none` should be valid");
        assert_eq!(decode(&encode(8, &options)), Some((8, options)));
        assert_eq!(decode("7"), None);
    }

    #[test]
    fn command_names_the_current_test() {
        let command = command(7, &Options::default());
        assert!(command.starts_with("LITTLE_RAFT_REPEAT=7:12000:0:0:"), "{command}");
        let test =
            "simulation::repeat::tests::command_names_the_current_test -- --exact --nocapture";
        assert!(command.ends_with(test), "{command}");
    }
}
