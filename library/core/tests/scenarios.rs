//! Plays every script in `scenarios/` with a few replicas, and compares the transcript with the expected one.
//!
//! A script is a list of steps. Each step has commands, a line `----`, and the expected transcript.
//! `harness/command.rs` describes the commands, and `harness/checks.rs` the properties that are checked in every
//! script.
//!
//! `UPDATE_SCENARIOS=1 cargo test -p littleraft-core --test scenarios` writes the current transcripts into the
//! scripts. With `SCENARIO=name`, only scripts with this text in their name are played.
//!
//! The scripts in `recordings/` are stories for the page (`harness/story.rs`).

mod harness;

use std::path::{Path, PathBuf};

#[test]
fn every_script_plays_as_written() {
    let wanted = std::env::var("SCENARIO").unwrap_or_default();
    let mut scripts = scripts_in("tests/scenarios");
    scripts.retain(|path| path.to_string_lossy().contains(&wanted));
    assert!(!scripts.is_empty(), "no script is called {wanted:?}");
    let failures: Vec<String> = scripts
        .iter()
        .filter_map(|path| harness::play(path))
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Without its bug, each story keeps all promises. `.ci/recordings` also plays it with the bug, and writes the recordings.
#[test]
fn every_story_can_be_recorded() {
    for path in scripts_in("tests/recordings") {
        harness::story::record(&path);
    }
}

fn scripts_in(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let files = std::fs::read_dir(&folder).expect("the folder of scripts");
    let files = files.map(|file| file.expect("a file in it").path());
    let mut files: Vec<PathBuf> = files.collect();
    files.sort();
    files
}
