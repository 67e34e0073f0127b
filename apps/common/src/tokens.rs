//! Token files.

use std::path::Path;

/// Reads a file with one token per line.
///
/// # Errors
/// Returns an error if the file cannot be read or has no token. The message includes the path.
pub fn read_tokens(path: &Path) -> Result<Vec<String>, String> {
    let shown = path.display();
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|error| format!("cannot read {shown}: {error}"))?;
    let tokens = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let tokens = Vec::from_iter(tokens.map(str::to_owned));
    if tokens.is_empty() {
        return Err(format!("{shown} contains no token"));
    }
    Ok(tokens)
}
