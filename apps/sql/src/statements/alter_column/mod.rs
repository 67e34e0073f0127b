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
        tokens.require("ALTER")?;
        tokens.require("TABLE")?;
        let mut table = tokens.identifier()?;
        if table.eq_ignore_ascii_case("main") && tokens.accept(".") {
            table = tokens.identifier()?;
        }
        tokens.require("ALTER")?;
        tokens.require("COLUMN")?;
        let column = tokens.identifier()?;
        tokens.require("TO")?;
        let definition = tokens.list_item().to_owned();
        let statement = Self {
            table,
            column,
            definition,
        };
        matches!(tokens.next(), None | Some(";")).then_some((statement, tokens.0))
    }
}
