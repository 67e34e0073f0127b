//! Checks that the READMEs state the size of the library accurately.

use std::path::Path;

use crate::repository::{files, read, root};

/// The directories in `library` that a user of the library does not compile.
const OPTIONAL: [&str; 4] = ["admin", "dashboard", "groups", "testing"];

/// The parts of a path that identify tests, examples and benchmarks.
const EXCLUDED: [&str; 6] = ["test.rs", "tests.rs", "test/", "tests/", "/examples/", "/benches/"];

/// Returns whether the file is part of the library that a user compiles.
fn is_counted(path: &Path) -> bool {
    let path = path.strip_prefix(root()).expect("path should be under the root");
    let is_optional = |name| path.starts_with(Path::new("library").join(name));
    let text = path.to_string_lossy().replace('\\', "/");
    !OPTIONAL.iter().any(is_optional) && !EXCLUDED.iter().any(|part| text.contains(part))
}

/// Counts the lines before a file's unit tests, excluding blank lines and comments.
fn code_lines(source: &str) -> usize {
    source
        .lines()
        .take_while(|line| !line.starts_with("mod tests {"))
        .map(str::trim_start)
        .filter(|line| !line.is_empty() && !line.starts_with("//"))
        .count()
}

/// Returns the number of lines of code in `dir`.
fn size(dir: &str) -> usize {
    let paths = files(dir, "rs").into_iter().filter(|path| is_counted(path));
    paths.map(|path| code_lines(&read(path))).sum()
}

/// Rounds to hundreds, and formats like `5,500`.
fn rounded(lines: usize) -> String {
    let rounded = (lines + 50) / 100 * 100;
    format!("{},{:03}", rounded / 1000, rounded % 1000)
}

#[test]
fn readmes_state_the_sizes_to_the_nearest_100_lines() {
    let router_and_replica =
        ["library/core/src/raft.rs", "examples/little/main.rs"].map(|path| code_lines(&read(path)));
    let basics =
        rounded(size("library/core/src/figure2") + router_and_replica.iter().sum::<usize>());
    let core = rounded(size("library/core"));
    let library = rounded(size("library"));
    let english = [
        format!("| Little Raft, to learn | {basics} |"),
        format!("| Little Raft's core | {core} |"),
        format!("| Little Raft | {library} |"),
    ];
    let chinese = [
        format!("| Little Raft 的入门部分 | {basics} |"),
        format!("| Little Raft 的核心 | {core} |"),
        format!("| Little Raft | {library} |"),
    ];
    for (readme, claims) in [("README.md", english), ("README.zh-CN.md", chinese)] {
        for claim in claims {
            assert!(read(readme).contains(&claim), "{readme} should contain {claim:?}");
        }
    }
}
