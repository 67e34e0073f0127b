//! A harness that runs scenarios on replicas with a simulated network, disks and clocks.

mod bootstrap;
mod checks;
mod command;
mod machine;
mod parse;
mod script;
mod transcript;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

/// Runs one scenario, and returns a description of the failure if it fails.
pub fn play(path: &Path) -> Option<String> {
    let name = path
        .file_stem()
        .expect("scenario should have a file name")
        .to_string_lossy();
    let text = std::fs::read_to_string(path).expect("scenario should be readable");
    let played = catch_unwind(AssertUnwindSafe(|| script::play(&text)));
    match played {
        Err(_) => Some(format!("{name}: panicked, see above")),
        Ok(played) if played == text => None,
        Ok(played) if std::env::var_os("UPDATE_SCENARIOS").is_some() => {
            std::fs::write(path, played).expect("scenario should be writable");
            None
        }
        Ok(played) => Some(format!("{name}:\n{}", script::difference(&text, &played))),
    }
}
