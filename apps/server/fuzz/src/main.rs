//! Fuzzes the server's decoders, with the library's fuzzer in `testing/fuzz`.

mod requests;
mod targets;

use std::process::ExitCode;

use targets::ALL;

fn main() -> ExitCode {
    littleraft_fuzz::run(ALL)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_target_runs_briefly() {
        littleraft_fuzz::run_briefly(super::ALL);
    }
}
