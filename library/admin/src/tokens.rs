//! Token files.

use std::path::Path;
use std::{fs, io};

/// Reads a file with one token per line. Empty lines and lines that start with `#` are skipped.
///
/// # Errors
/// Returns an error if the file cannot be read, has no token, or has a token with a space or a
/// character outside printable ASCII. The message includes the path.
pub fn read_tokens(path: impl AsRef<Path>) -> io::Result<Vec<String>> {
    let shown = path.as_ref().display();
    let text = fs::read_to_string(&path)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot read {shown}: {error}")))?;
    let mut tokens = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if !line.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(io::Error::other(format!(
                "line {number} of {shown} is not a token; use printable ASCII without spaces, and \
                 put a comment on its own line, after `#`"
            )));
        }
        tokens.push(line.to_owned());
    }
    if tokens.is_empty() {
        return Err(io::Error::other(format!("{shown} contains no token")));
    }
    Ok(tokens)
}
