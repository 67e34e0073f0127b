//! Copies directories.

use std::fs;
use std::path::Path;

/// Copies a directory and its contents.
pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("directory should be created");
    for entry in fs::read_dir(from).expect("directory should exist") {
        let name = entry.expect("directory should be readable").file_name();
        let from = from.join(&name);
        let to = to.join(&name);
        if from.is_dir() {
            copy_dir(&from, &to);
        } else {
            fs::copy(from, to).expect("file should be copied");
        }
    }
}
