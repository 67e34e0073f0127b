//! Checks that every test cited as evidence in the documentation exists and is not ignored.

use std::collections::BTreeSet;

use crate::repository::{files, read, sources};

/// Returns the names of the test functions that are not ignored.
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

/// Returns the names of all test functions and scenarios.
fn tests() -> BTreeSet<String> {
    let code = sources(&["library", "demo", "testing", "server"], "rs");
    let functions = test_functions(&code).into_iter().map(str::to_owned);
    let scripts = files("library/core/tests/scenarios", "txt");
    let scripts = scripts.iter().filter_map(|path| path.file_stem()?.to_str());
    functions.chain(scripts.map(str::to_owned)).collect()
}

/// Returns the names in the last column of those tables whose last header is "Test" or "Tests".
fn cited_tests(document: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut in_table = false;
    for line in document.lines() {
        let last = line.trim_end_matches('|').rsplit('|').next();
        let cell = last.unwrap_or_default().trim();
        in_table = line.starts_with('|') && (in_table || matches!(cell, "Test" | "Tests"));
        if in_table {
            names.extend(cell.split('`').skip(1).step_by(2));
        }
    }
    names
}

#[test]
fn cited_tests_and_simulator_invariants_exist() {
    let tests = tests();
    let simulator = sources(&["testing/sim/src"], "rs");
    let is_invariant = |name| simulator.contains(&format!("\"{name}\""));
    let mut unknown = Vec::new();
    for path in
        ["ARCHITECTURE.md", "SECURITY.md", "docs/explanation/guarantees.md", "testing/pitfalls.md"]
    {
        let document = read(path);
        let names = cited_tests(&document);
        assert!(!names.is_empty(), "{path} cites no tests");
        for name in names {
            if !tests.contains(name) && !is_invariant(name.to_owned()) {
                unknown.push(format!("{path}: {name}"));
            }
        }
    }
    assert!(unknown.is_empty(), "unknown tests: {unknown:#?}");
}

#[test]
fn helpers_and_ignored_tests_are_not_counted() {
    let code = [
        "#[test]\n#[should_panic]\nfn plain() {}",
        "fn helper() {}",
        "#[tokio::test(start_paused = true)]\nasync fn paused() {}",
        "#[test]\n#[ignore = \"slow\"]\nfn ignored() {}",
        "// #[test]\n// fn removed() {}",
    ];
    assert_eq!(test_functions(&code.join("\n")), ["plain", "paused"]);
}
