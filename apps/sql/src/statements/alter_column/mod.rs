//! libSQL's `ALTER TABLE table ALTER COLUMN column TO definition`, which drizzle-kit generates.

mod run;
#[cfg(test)]
mod tests;

use crate::statements::tokens::Tokens;

/// A parsed `ALTER COLUMN` statement.
#[derive(Clone, Debug)]
pub struct AlterColumn {
    table: String,
    column: String,
    definition: String,
}

impl AlterColumn {
    /// Parses the first statement of `sql`. Returns it and the remaining text, or `None` if it is
    /// not an `ALTER COLUMN`.
    pub fn parse(sql: &str) -> Option<(Self, &str)> {
        let mut tokens = Tokens::of_statement(sql);
        (tokens.accept("ALTER") && tokens.accept("TABLE")).then_some(())?;
        let mut table = tokens.identifier()?;
        if table.eq_ignore_ascii_case("main") && tokens.accept(".") {
            table = tokens.identifier()?;
        }
        (tokens.accept("ALTER") && tokens.accept("COLUMN")).then_some(())?;
        let column = tokens.identifier()?;
        let definition = tokens.accept("TO").then(|| tokens.list_item().to_owned())?;
        let statement = Self {
            table,
            column,
            definition,
        };
        matches!(tokens.next(), None | Some(";")).then_some((statement, tokens.0))
    }
}
