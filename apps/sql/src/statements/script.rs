//! Prepares the statements of a SQL text one at a time.

use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::{Batch, Connection, Error, Statement};

use crate::statements::alter_column::AlterColumn;

/// A prepared statement. If there is an [`AlterColumn`], the statement is only its placeholder.
pub type Parsed<'a> = (Statement<'a>, Option<AlterColumn>);

/// The statements of a SQL text that have not been prepared yet.
pub struct Script<'a, 'sql> {
    connection: &'a Connection,
    sql: &'sql str,
    batch: Batch<'a, 'sql>,
}

impl<'a, 'sql> Script<'a, 'sql> {
    /// Starts at the first statement.
    pub fn new(connection: &'a Connection, sql: &'sql str) -> Self {
        let batch = Batch::new(connection, sql);
        Self {
            connection,
            sql,
            batch,
        }
    }

    /// Prepares the next statement, if there is one.
    ///
    /// # Errors
    /// Returns an error if the statement is invalid or denied.
    pub fn prepare_next(&mut self) -> rusqlite::Result<Option<Parsed<'a>>> {
        let next = self.batch.next();
        // A syntax error contains the text from the start of the failed statement to the end.
        if let Err(Error::SqlInputError { sql: failed, .. }) = &next
            && let Some(before) = self.sql.strip_suffix(failed.as_str())
            && let Some((alter, rest)) = AlterColumn::parse(&self.sql[before.len()..])
        {
            *self = Self::new(self.connection, rest);
            return Ok(Some((self.connection.prepare("SELECT NULL")?, Some(alter))));
        }
        Ok(next?.map(|statement| (statement, None)))
    }
}
