//! The pages name tests as proof of what they promise. Each of these names must be a test that runs.

use std::collections::BTreeSet;

use crate::repository::{files, read, sources};

/// Returns the names of the functions that have a test attribute and aren't ignored.
fn test_functions(code: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut attributes = Vec::new();
    for line in code.lines().map(str::trim) {
        if let Some(attribute) = line.strip_prefix("#[") {
            attributes.extend(attribute.split([']', '(', ' ']).next());
        } else if let Some(function) = line.trim_start_matches("async ").strip_prefix("fn ") {
            let has = |name| attributes.contains(&name);
            if (has("test") || has("tokio::test")) && !has("ignore") {
                names.extend(function.split('(').next());
            }
            attributes.clear();
        }
    }
    names
}

/// Returns the names of all test functions, and of the core's scenario scripts.
fn tests() -> BTreeSet<String> {
    let code = sources(&["library", "server", "testing", "apps"], "rs");
    let functions = test_functions(&code).into_iter().map(str::to_owned);
    let scripts = files("library/core/tests/scenarios", "txt");
    let scripts = scripts.iter().filter_map(|it| it.file_stem()?.to_str());
    functions.chain(scripts.map(str::to_owned)).collect()
}

/// Returns the names in the last column of a page's tables.
fn proofs(page: &str) -> Vec<&str> {
    let rows = page.lines().filter(|line| line.starts_with('|'));
    let cells = rows.filter_map(|row| row.trim_end_matches('|').rsplit('|').next());
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    names.collect()
}

#[test]
fn each_proof_is_a_test_or_an_invariant_of_the_simulator() {
    let tests = tests();
    let simulator = sources(&["testing/sim/src"], "rs");
    let is_invariant = |name| simulator.contains(&format!("\"{name}\""));
    let mut unknown = Vec::new();
    for path in [
        "SECURITY.md",
        "docs/explanation/guarantees.md",
        "testing/pitfalls.md",
        "testing/evidence.md",
    ] {
        let page = read(path);
        let names = proofs(&page);
        assert!(!names.is_empty(), "{path} names no proof");
        for name in names {
            if !tests.contains(name) && !is_invariant(name.to_owned()) {
                unknown.push(format!("{path}: {name}"));
            }
        }
    }
    assert!(unknown.is_empty(), "these are no tests: {unknown:#?}");
}

#[test]
fn only_a_function_that_runs_as_a_test_is_a_proof() {
    let code = [
        "#[test]\n#[should_panic]\nfn plain() {}",
        "fn helper() {}",
        "#[tokio::test(start_paused = true)]\nasync fn paused() {}",
        "#[test]\n#[ignore = \"slow\"]\nfn ignored() {}",
        "// #[test]\n// fn removed() {}",
    ];
    assert_eq!(test_functions(&code.join("\n")), ["plain", "paused"]);
}
