//! Files with secrets or tokens.

use std::io;
use std::path::Path;

use crate::text::{read_text, trim};

/// Reads a file with one secret per line, which errors call a `noun`. Empty lines and lines that
/// start with `#` are skipped.
///
/// # Errors
/// Returns an error if the file cannot be read, has no secret, or has one with a space or a
/// character outside printable ASCII. The message includes the path.
pub fn read_secret_file(path: &Path, noun: &str) -> io::Result<Vec<String>> {
    let shown = path.display();
    let text = read_text(path)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot read {shown}: {error}")))?;
    let mut secrets = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if !line.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(io::Error::other(format!(
                "line {number} of {shown} is not a {noun}; use printable ASCII without spaces, and \
                 put a comment on its own line, after `#`"
            )));
        }
        secrets.push(line.to_owned());
    }
    if secrets.is_empty() {
        return Err(io::Error::other(format!("{shown} contains no {noun}")));
    }
    Ok(secrets)
}
