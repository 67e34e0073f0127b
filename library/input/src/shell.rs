//! Arguments of the commands that we print.

use std::fmt::Display;

/// Returns `text` as one word of a POSIX shell, with quotes only if it needs them.
pub fn quote(text: impl Display) -> String {
    let quoter = shlex::Quoter::new().allow_nul(true);
    quoter.quote(&text.to_string()).expect("only NUL should be unquotable").into_owned()
}
