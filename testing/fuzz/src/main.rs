//! Fuzzes the library's decoders.

use std::process::ExitCode;

use littleraft_fuzz::LIBRARY_TARGETS;

fn main() -> ExitCode {
    littleraft_fuzz::run(LIBRARY_TARGETS)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_target_runs_briefly() {
        littleraft_fuzz::run_briefly(super::LIBRARY_TARGETS);
    }
}
