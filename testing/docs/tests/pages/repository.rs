//! Reads the files of the repository.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the text of a file. A relative path begins at the root.
pub fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns all files below `folder` that have this extension. Build output and installed packages are left out.
pub fn files(folder: impl AsRef<Path>, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join(folder)).expect("a folder of the repository") {
        let path = entry.expect("it can be read").path();
        if path.ends_with("target") || path.ends_with("node_modules") {
            continue;
        } else if path.is_dir() {
            found.extend(files(path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found
}

/// Returns the text of all files below these folders that have this extension.
pub fn sources(folders: &[&str], extension: &str) -> String {
    let paths = folders.iter().flat_map(|folder| files(folder, extension));
    paths.map(read).collect()
}

/// Returns the paths of the pages for users and contributors, relative to the root.
pub fn pages() -> Vec<String> {
    let mut pages = [
        "README.md",
        "README.zh-CN.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "library/README.md",
        "llms.txt",
    ]
    .map(str::to_owned)
    .to_vec();
    for page in files("docs", "md") {
        let path = page.strip_prefix(root()).expect("it is below the root");
        pages.push(path.to_string_lossy().into());
    }
    pages
}
