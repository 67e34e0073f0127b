//! Files with secrets or tokens.

use std::io;
use std::path::Path;

use crate::text::{read_text, trim};

/// The least length of each secret in a file that has several.
const SECRET_BYTES_MIN: usize = 32;

/// Reads a file with one secret per line, which errors call a `noun`. Empty lines and lines that
/// start with `#` are skipped.
///
/// # Errors
/// Returns an error if the file cannot be read, has no secret, or has one with a space or a
/// character outside printable ASCII, or if it has several and one of them is short. The message
/// includes the path.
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
        secrets.push((number, line));
    }
    let short = secrets.iter().find(|(_, secret)| secret.len() < SECRET_BYTES_MIN);
    match (secrets.len(), short) {
        (0, _) => Err(io::Error::other(format!("{shown} contains no {noun}"))),
        // The end of a wrapped line would be easy to guess.
        (2.., Some((number, _))) => Err(io::Error::other(format!(
            "line {number} of {shown} is too short, because each line is a {noun} and needs \
             {SECRET_BYTES_MIN} characters; if it is the end of a wrapped {noun}, delete it"
        ))),
        _ => Ok(secrets.into_iter().map(|(_, secret)| secret.into()).collect()),
    }
}
