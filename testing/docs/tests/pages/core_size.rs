//! Checks that the line count of the Raft core in the READMEs is accurate.

use crate::repository::{files, read, root};

/// Counts the lines in `library/core/src`, excluding blank lines, comments and the `tests`
/// directory.
fn core_lines() -> usize {
    let tests = root().join("library/core/src/tests");
    let is_code = |line: &&str| !line.is_empty() && !line.starts_with("//");
    files("library/core/src", "rs")
        .iter()
        .filter(|path| !path.starts_with(&tests))
        .map(|path| read(path).lines().map(str::trim).filter(is_code).count())
        .sum()
}

#[test]
fn readmes_state_the_core_size_to_the_nearest_500_lines() {
    let lines = core_lines();
    let rounded = (lines + 250) / 500 * 500;
    let size = format!("{},{:03}", rounded / 1000, rounded % 1000);
    for (readme, claim) in [
        ("README.md", format!("{size}-line Raft core")),
        ("README.zh-CN.md", format!("核心约 {size} 行")),
    ] {
        assert!(
            read(readme).contains(&claim),
            "the core has {lines} lines, so {readme} should contain {claim:?}"
        );
    }
}
