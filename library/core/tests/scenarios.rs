//! Runs every scenario in `scenarios/` and compares its transcript with the expected one.
//!
//! A scenario is a list of steps, each consisting of commands, a `----` line and the expected
//! transcript. `harness/command.rs` documents the commands, and `harness/checks.rs` the safety
//! properties that are checked throughout. A `pNN_` prefix refers to a row of
//! `testing/pitfalls.md`.
//!
//! `UPDATE_SCENARIOS=1 cargo test -p littleraft-core --test scenarios` rewrites the expected
//! transcripts. `SCENARIO=text` runs only the scenarios whose name contains `text`.

mod harness;

use std::path::{Path, PathBuf};

#[test]
fn scenarios_match_their_transcripts() {
    let wanted = std::env::var("SCENARIO").unwrap_or_default();
    let mut scripts = scripts_in("tests/scenarios");
    scripts.retain(|path| path.to_string_lossy().contains(&wanted));
    assert!(!scripts.is_empty(), "no scenario matches {wanted:?}");
    let failures: Vec<String> = scripts
        .iter()
        .filter_map(|path| harness::play(path))
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn scripts_in(dir: &str) -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join(dir);
    let files = std::fs::read_dir(&dir).expect("scenario directory should be readable");
    let files = files.map(|file| file.expect("directory entry should be readable").path());
    let mut files: Vec<PathBuf> = files.collect();
    files.sort();
    files
}
