//! Text files.

use std::path::Path;
use std::{fs, io};

/// Reads a file in UTF-8, or in UTF-16 with a byte order mark (BOM).
///
/// Invalid bytes become U+FFFD, so that a comment in a legacy encoding is harmless. The caller must
/// reject that character in a value.
///
/// # Errors
/// Returns an error if the file cannot be read.
pub fn read_text(path: &Path) -> io::Result<String> {
    Ok(decode(&fs::read(path)?))
}

pub(crate) fn decode(bytes: &[u8]) -> String {
    // A BOM overrides the given encoding, and is removed.
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

/// Removes the white space around a line, and the BOM that a concatenation of files leaves.
pub fn trim(line: &str) -> &str {
    line.trim_start_matches('\u{feff}').trim()
}
