//! Formats queries. Only the text between tokens changes, so the meaning is preserved.

use super::cursor::Cursor;
use super::{Expr, QueryError};

/// Returns a query on one line, without comments and with uniform spacing around brackets, commas,
/// matchers and stages.
///
/// # Errors
/// Returns an error if the query is invalid or uses unsupported LogQL features.
pub fn format(query: &str) -> Result<String, QueryError> {
    Expr::parse(query)?;
    let mut rest = Cursor::new(query);
    let mut out = String::new();
    let mut previous = "";
    let mut had_space = false;
    let mut is_in_selector = false;
    while let Some((token, has_space)) = rest.token() {
        let needs_space = match (previous, token) {
            ("" | "(" | "{" | "[" | "=" | "=~", _)
            | (_, ")" | "}" | "[" | "]" | "," | "=" | "=~") => false,
            ("," | ")" | "}" | "]" | "|" | "|=" | "|~", _) | (_, "|" | "|=" | "|~") => true,
            _ if is_in_selector => false,
            _ => had_space || is_operator(previous) || is_operator(token),
        };
        if needs_space {
            out.push(' ');
        }
        out.push_str(token);
        is_in_selector = token == "{" || (is_in_selector && token != "}");
        previous = token;
        had_space = has_space;
    }
    Ok(out)
}

/// Excludes `+` and `-`, which also occur in numbers and flags.
fn is_operator(token: &str) -> bool {
    token.starts_with(['!', '=', '<', '>', '*', '/'])
        || ["and", "or", "by", "without"].contains(&token)
}
