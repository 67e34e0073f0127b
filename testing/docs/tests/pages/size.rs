//! Checks that the line counts of the library and of its Raft core in the READMEs are accurate.

use std::path::Path;

use crate::repository::{files, read, root};

/// The directories in `library` that a user of the library does not compile.
const OPTIONAL: [&str; 4] = ["admin", "dashboard", "testing", "tools"];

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

/// Returns the number of lines of code in `dir`, rounded to hundreds and formatted like `5,500`.
fn size(dir: &str) -> String {
    let paths = files(dir, "rs").into_iter().filter(|path| is_counted(path));
    let lines: usize = paths.map(|path| code_lines(&read(path))).sum();
    let rounded = (lines + 50) / 100 * 100;
    format!("{},{:03}", rounded / 1000, rounded % 1000)
}

#[test]
fn readmes_state_the_library_and_core_sizes_to_the_nearest_100_lines() {
    let library = size("library");
    let core = size("library/core");
    for (readme, claim) in [
        (
            "README.md",
            format!("The library has {library} lines, including the {core}-line Raft core"),
        ),
        ("README.zh-CN.md", format!("整个库约 {library} 行，其中 Raft 核心约 {core} 行")),
        ("README.md", format!("| Little Raft | {library} |")),
        ("README.zh-CN.md", format!("| Little Raft | {library} |")),
    ] {
        assert!(read(readme).contains(&claim), "{readme} should contain {claim:?}");
    }
}
