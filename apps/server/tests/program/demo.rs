//! The demo as a user runs it.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::bound::output;

pub fn demo(flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_little-raft"));
    command.arg("demo").args(flags).stdin(Stdio::null());
    command
}

#[test]
fn tour_succeeds_and_reports_json() {
    let output = output(&mut demo(&["--tour", "--json"]));
    let scenario = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{scenario}");
    let figures: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("stdout should be a single JSON object");
    assert_eq!(figures["ok"], true, "{figures}\n{scenario}");
    assert_eq!(figures["lost"], 0);
    let number = |name: &str| figures[name].as_f64().expect("value should be a number");
    assert!(number("acknowledged") > 0.0);
    assert!(number("writes") >= number("acknowledged"));
    assert!(number("linearizable_reads") > 0.0);
    for step in [
        "failover",
        "restart_catch_up",
        "join",
        "replace",
        "transfer",
    ] {
        assert!(number(&format!("{step}_ms")) > 0.0, "{step}");
    }
    let folder = folder_in(&scenario);
    assert!(!folder.exists(), "{} is left behind", folder.display());
}

#[test]
fn unusable_directory_is_reported() {
    let file = std::env::temp_dir().join(format!("little-raft-demo-file-{}", std::process::id()));
    fs::write(&file, "in the way").expect("file should be writable");
    let output = output(&mut demo(&["--dir", &file.display().to_string()]));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        stderr.contains(&format!("cannot use {}", file.display())),
        "{stderr}"
    );
    assert!(
        stderr.contains("use --dir to specify a different one"),
        "{stderr}"
    );
    assert_eq!(output.status.code(), Some(1));
    drop(fs::remove_file(file));
}

/// Extracts the demo's directory from the line that describes the first replica.
pub fn folder_in(scenario: &str) -> PathBuf {
    let line = scenario
        .lines()
        .find(|line| line.starts_with("  1  http://"));
    let data = line.and_then(|line| line.split_whitespace().last());
    let data = PathBuf::from(data.expect("output should contain the data directory"));
    data.parent()
        .expect("data directory should have a parent")
        .into()
}
