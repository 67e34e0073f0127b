//! Checks that code samples match code that is compiled and run.

use crate::repository::{documents, read, sources};

/// The samples that `check-service-tutorial` runs from the document itself.
const EXECUTED: (&str, &str) = ("library/littleraft/guide/service.md", "rust");

#[test]
fn readmes_contain_the_counter_example() {
    let counter = read("examples/counter.rs");
    for readme in ["README.md", "README.zh-CN.md", "library/littleraft/README.md"] {
        let shown = read(readme);
        assert!(
            shown.contains(&format!("```rust\n{counter}```")),
            "{readme} does not match counter.rs"
        );
    }
}

#[test]
fn readme_program_has_at_most_25_lines() {
    let lines = read("examples/counter.rs").lines().count();
    assert!(lines <= 25, "counter.rs has {lines} lines");
}

fn code_blocks<'a>(document: &'a str, language: &'a str) -> impl Iterator<Item = &'a str> {
    let blocks = document.split("```").skip(1).step_by(2);
    blocks.filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

/// Returns the library's doc comments without the hidden lines of their doctests.
fn doc_comments() -> String {
    let crates = ["littleraft", "admin", "dashboard", "groups", "testing"];
    let crates = crates.map(|name| format!("library/{name}/src"));
    let code = sources(&crates.each_ref().map(String::as_str), "rs");
    let lines = code.lines().map(str::trim);
    let comments = lines.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let visible = comments.filter(|line| !line.trim_start().starts_with("# "));
    visible.collect::<Vec<_>>().join("\n")
}

pub fn without_indentation(code: &str) -> String {
    let lines: Vec<&str> = code.trim_end().lines().map(str::trim).collect();
    format!("\n{}\n", lines.join("\n"))
}

#[test]
fn code_samples_come_from_examples_or_doctests() {
    let mut count = 0;
    let mut unmatched = Vec::new();
    for (language, extension) in [("rust", "rs"), ("python", "py"), ("go", "go"), ("js", "js")] {
        let mut examples = sources(&["examples", "server/system/clients/recipes"], extension);
        if language == "rust" {
            examples += &doc_comments();
        }
        let examples = without_indentation(&examples);
        for path in documents().iter().filter(|path| (path.as_str(), language) != EXECUTED) {
            for code in code_blocks(&read(path), language) {
                if !examples.contains(&without_indentation(code)) {
                    unmatched.push(format!("{path}:\n{code}"));
                }
                count += 1;
            }
        }
    }
    assert!(count > 25, "found only {count} code samples");
    assert!(
        unmatched.is_empty(),
        "samples not found in any example or doctest:\n{}",
        unmatched.join("\n")
    );
}
