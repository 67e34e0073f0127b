//! Tests for the output of the command-line tool.
#![allow(missing_docs)]

use std::process::Command;

fn last_line(arguments: &[&str]) -> String {
    let command = Command::new(env!("CARGO_BIN_EXE_littleraft-sim")).args(arguments).output();
    let output = command.expect("simulator should start");
    let stdout = output.stdout;
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let stdout = String::from_utf8(stdout).expect("output should be UTF-8");
    stdout.lines().last().unwrap_or_default().into()
}

#[test]
fn summary_is_independent_of_job_count() {
    let with = |jobs| last_line(&["--json", "--seeds", "3", "--jobs", jobs]);
    let sequential = with("1");
    let parallel = with("3");
    let hash = |line: &str| {
        let (_, rest) = line.split_once("\"hash\": ").expect("summary should contain a hash");
        rest.to_owned()
    };
    assert_eq!(hash(&sequential), hash(&parallel));
    let names = [
        "seeds",
        "failed",
        "simulated_s",
        "wall_s",
        "cpu_s",
        "speedup",
        "speedup_per_core",
        "operations_per_s",
    ];
    for name in names {
        assert!(sequential.contains(&format!("\"{name}\": ")), "{sequential}");
    }
    assert!(sequential.contains("\"coverage\": {\""), "{sequential}");
}
