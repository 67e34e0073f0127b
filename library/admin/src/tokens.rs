//! Token files.

use std::path::Path;
use std::{fs, io};

/// Reads a file with one token per line.
///
/// # Errors
/// Returns an error if the file cannot be read or has no token. The message includes the path.
pub fn read_tokens(path: impl AsRef<Path>) -> io::Result<Vec<String>> {
    let shown = path.as_ref().display();
    let text = fs::read_to_string(&path)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot read {shown}: {error}")))?;
    let tokens = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let tokens: Vec<String> = tokens.map(str::to_owned).collect();
    if tokens.is_empty() {
        return Err(io::Error::other(format!("{shown} contains no token")));
    }
    Ok(tokens)
}
