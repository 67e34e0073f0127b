//! Runs every scenario in `scenarios/` and compares its transcript with the expected one.
//!
//! The crate in `testing/scenario` defines the format, the commands and the safety properties that
//! are checked throughout.
//!
//! `UPDATE_SCENARIOS=1 cargo test -p littleraft-core --test scenarios` rewrites the expected
//! transcripts. `SCENARIO=text` runs only the scenarios whose name contains `text`.

use std::path::{Path, PathBuf};
use std::{env, fs};

use littleraft_scenario::Run;

#[test]
fn scenarios_match_their_transcripts() {
    let filter = env::var("SCENARIO").unwrap_or_default();
    let mut paths = scenarios();
    paths.retain(|path| path.to_string_lossy().contains(&filter));
    assert!(!paths.is_empty(), "no scenario matches {filter:?}");
    let failures: Vec<String> = paths.iter().filter_map(|path| failure(path)).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Runs one scenario, and returns a description of the failure if it fails.
fn failure(path: &Path) -> Option<String> {
    let run = Run::new(&fs::read_to_string(path).expect("scenario should be readable"));
    let failure = run.failure()?;
    if env::var_os("UPDATE_SCENARIOS").is_some()
        && let Some(text) = run.updated_text()
    {
        fs::write(path, text).expect("scenario should be writable");
        return None;
    }
    Some(format!("==> {}\n{failure}", path.display()))
}

fn scenarios() -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let files = fs::read_dir(dir).expect("scenario directory should be readable");
    let files = files.map(|file| file.expect("directory entry should be readable").path());
    let mut files: Vec<PathBuf> = files.collect();
    files.sort();
    files
}
