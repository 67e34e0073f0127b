//! Tests for the output of the command-line tool.
#![allow(missing_docs)]

use std::process::Command;

use little_raft_sim::{Histogram, Simulation};
use little_raft_tools::record::{simulated, timeline_of};

fn last_line(arguments: &[&str]) -> String {
    let command = Command::new(env!("CARGO_BIN_EXE_littleraft-sim"))
        .args(arguments)
        .output();
    let output = command.expect("simulator should start");
    let (printed, said) = (output.stdout, String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{said}");
    let printed = String::from_utf8(printed).expect("output should be UTF-8");
    printed.lines().last().unwrap_or_default().into()
}

#[test]
fn summary_is_independent_of_job_count() {
    let with = |jobs| last_line(&["--json", "--seeds", "3", "--jobs", jobs]);
    let (alone, together) = (with("1"), with("3"));
    let hash = |line: &str| {
        let (_, rest) = line
            .split_once("\"hash\": ")
            .expect("summary should contain a hash");
        rest.to_owned()
    };
    assert_eq!(hash(&alone), hash(&together));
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
        assert!(alone.contains(&format!("\"{name}\": ")), "{alone}");
    }
    assert!(alone.contains("\"coverage\": {\""), "{alone}");
}

#[test]
fn recording_file_matches_the_run() {
    let file = format!("{}/run-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    last_line(&["--start", "7", "--fault-ms", "2000", "--record", &file]);
    let written = simulated::read(file.as_ref()).expect("recording should be readable");

    let mut simulation =
        Simulation::new(Histogram::default, |chance| vec![chance.below(200) as u8]);
    simulation.options.fault_ms = 2_000;
    simulation.options.record = true;
    let events = |records| {
        format!(
            "{:?}",
            timeline_of(records).expect("recordings should replay")
        )
    };
    let run = simulation.run(7).records;
    assert!(events(&run).contains("Leader"));
    assert!(events(&written) == events(&run));

    let whole = std::fs::read(&file).expect("recording should be readable");
    std::fs::write(&file, &whole[..whole.len() - 1]).expect("recording should be writable");
    assert!(simulated::read(file.as_ref()).is_err());
    std::fs::remove_file(file).expect("recording should be removable");
}
