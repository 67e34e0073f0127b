//! Token files.

use std::io;
use std::path::Path;

use littleraft_input::read_secret_file;

/// Reads a file with one token per line. Empty lines and lines that start with `#` are skipped.
///
/// # Errors
/// Returns an error if the file cannot be read, has no token, or has a token with a space or a
/// character outside printable ASCII. If it has several tokens, each needs 32 characters. The
/// message includes the path.
pub fn read_tokens(path: impl AsRef<Path>) -> io::Result<Vec<String>> {
    read_secret_file(path.as_ref(), "token")
}
