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

/// Returns all files under `dir` with the given extension, except build output, installed packages
/// and the copy of the core for a lab.
pub fn files(dir: impl AsRef<Path>, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join(dir)).expect("directory should exist") {
        let path = entry.expect("directory should be readable").path();
        if ["target", "node_modules", "labs/work"].iter().any(|name| path.ends_with(name)) {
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

/// Returns the paths of all documents, relative to the repository root.
pub fn documents() -> Vec<String> {
    let relative = |document: PathBuf| {
        let path = document.strip_prefix(root());
        let path = path.expect("path should be under the root");
        path.to_string_lossy().replace('\\', "/")
    };
    let markdown = files("", "md").into_iter().map(relative);
    markdown.chain(["llms.txt".to_owned()]).collect()
}
