//! Helpers for reading files in the repository.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Reads a file. Relative paths are resolved against the repository root.
pub fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns all files under `dir` with the given extension, except build output and installed
/// packages.
pub fn files(dir: impl AsRef<Path>, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join(dir)).expect("directory should exist") {
        let path = entry.expect("directory should be readable").path();
        if path.ends_with("target") || path.ends_with("node_modules") {
            continue;
        } else if path.is_dir() {
            found.extend(files(path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            found.push(path);
        }
    }
    found
}

/// Returns the concatenated contents of all files under `dirs` with the given extension.
pub fn sources(dirs: &[&str], extension: &str) -> String {
    let paths = dirs.iter().flat_map(|dir| files(dir, extension));
    paths.map(read).collect()
}

/// Returns the paths of the user and contributor documentation, relative to the repository root.
pub fn pages() -> Vec<String> {
    let mut pages = [
        "README.md",
        "README.zh-CN.md",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "apps/README.md",
        "apps/server/benches/README.md",
        "apps/system/README.md",
        "benches/README.md",
        "labs/README.md",
        "library/README.md",
        "llms.txt",
        "playground/README.md",
        "testing/README.md",
        "testing/evidence.md",
        "testing/pitfalls.md",
    ]
    .map(str::to_owned)
    .to_vec();
    for page in [files("docs", "md"), files("apps/docs", "md")].concat() {
        let path = page
            .strip_prefix(root())
            .expect("path should be under the root");
        pages.push(path.to_string_lossy().into());
    }
    pages
}
