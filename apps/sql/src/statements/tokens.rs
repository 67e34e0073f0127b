//! Splits SQL into words, quoted strings and punctuation, and skips comments.

use crate::codes;
use crate::failure::Failure;
use crate::statements::keywords::without_leading_comments;

/// An iterator over the tokens of the remaining SQL text.
#[derive(Clone)]
pub struct Tokens<'a>(pub &'a str);

impl<'a> Tokens<'a> {
    /// Starts at the first statement that is not empty.
    pub fn of_statement(sql: &'a str) -> Self {
        let mut tokens = Self(sql);
        while tokens.accept(";") {}
        tokens
    }

    /// Consumes the next token if it equals `expected`, ignoring case.
    pub fn accept(&mut self, expected: &str) -> bool {
        let mut ahead = self.clone();
        let is_next = ahead
            .next()
            .is_some_and(|token| token.eq_ignore_ascii_case(expected));
        if is_next {
            *self = ahead;
        }
        is_next
    }

    /// Like [`accept`](Self::accept), but returns `None` if the next token is a different one.
    pub fn require(&mut self, expected: &str) -> Option<()> {
        self.accept(expected).then_some(())
    }

    /// Consumes an identifier, and returns it without quotes.
    pub fn identifier(&mut self) -> Option<String> {
        let token = self.next()?;
        Some(match closing_quote(token) {
            Some(quote) => token[1..]
                .strip_suffix(quote)?
                .replace(&quote.repeat(2), quote),
            None => token.to_owned(),
        })
    }

    /// Consumes one item of a comma-separated list, and returns it without surrounding comments.
    pub fn list_item(&mut self) -> &'a str {
        self.0 = without_leading_comments(self.0);
        let start = self.0;
        let mut ahead = self.clone();
        let mut depth = 0_usize;
        loop {
            match (ahead.next(), depth) {
                (None | Some(";"), _) | (Some("," | ")"), 0) => break,
                (Some("("), _) => depth += 1,
                (Some(")"), _) => depth -= 1,
                _ => {}
            }
            self.0 = ahead.0;
        }
        &start[..start.len() - self.0.len()]
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let sql = without_leading_comments(self.0);
        let is_word = |c: char| c.is_ascii_alphanumeric() || "_$".contains(c) || !c.is_ascii();
        let length = match closing_quote(sql) {
            Some(quote) => quoted_length(sql, quote),
            None => sql.find(|c| !is_word(c)),
        };
        let (token, rest) = sql.split_at_checked(length.unwrap_or(sql.len()).max(1))?;
        self.0 = rest;
        Some(token)
    }
}

fn closing_quote(sql: &str) -> Option<&str> {
    match sql.get(..1)? {
        "[" => Some("]"),
        quote @ ("'" | "\"" | "`") => Some(quote),
        _ => None,
    }
}

fn quoted_length(sql: &str, quote: &str) -> Option<usize> {
    let mut length = 0;
    // A doubled quote is an escape.
    while length == 0 || sql[length..].starts_with(quote) {
        length += sql[length + 1..].find(quote)? + 2;
    }
    Some(length)
}

/// Returns whether a valid statement is a `VACUUM`. SQLite's authorizer does not report this.
///
/// # Errors
/// Returns an error for `VACUUM INTO`, which would write to another file.
pub fn is_vacuum(sql: &str) -> Result<bool, Failure> {
    let mut tokens = Tokens::of_statement(sql);
    let is_vacuum = tokens.accept("VACUUM");
    if is_vacuum && tokens.any(|token| token.eq_ignore_ascii_case("INTO")) {
        let text = "VACUUM INTO cannot be used on a replicated database; download /file instead";
        return Err(Failure::new(codes::SQLITE_AUTH, text));
    }
    Ok(is_vacuum)
}
