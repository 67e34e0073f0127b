//! Runs the given scenario files in order. For the first one that fails, prints the transcript up
//! to the failure, and exits with status 1.
//!
//! The scenario's name and comments are omitted, because they would reveal the solution of a lab.

use std::process::ExitCode;

use littleraft_scenario::Run;

fn main() -> ExitCode {
    // The transcript includes the message of a panic, and its location would be a hint.
    std::panic::set_hook(Box::new(|_| {}));
    for path in std::env::args().skip(1) {
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) => {
                eprintln!("cannot read {path}: {error}");
                return ExitCode::from(2);
            }
        };
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let text: String = lines.flat_map(|line| [line, "\n"]).collect();
        if let Some(failure) = Run::new(text.trim_start()).failure() {
            print!("{failure}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
