//! Replaces the definition in the schema, as <https://sqlite.org/lang_altertable.html> describes
//! for changes that keep the storage layout.
//!
//! libSQL leaves the rows unchecked. Here, the change is rejected unless every existing value stays
//! the same and satisfies the new definition. Converting values would bypass the triggers that
//! maintain full-text indexes and other derived data.

use std::path::Path;

use rusqlite::config::DbConfig::{self, SQLITE_DBCONFIG_DEFENSIVE, SQLITE_DBCONFIG_ENABLE_TRIGGER};
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::vtab::escape_double_quote;
use rusqlite::{Batch, Connection, OptionalExtension};

use crate::codes;
use crate::failure::Failure;
use crate::statements::alter_column::AlterColumn;
use crate::statements::change::roll_back;
use crate::statements::client::HookState;
use crate::statements::tokens::Tokens;
use crate::statements::{memory, sandbox};

/// Describes how the tables and indexes of a database are stored.
const LAYOUT: &str = "SELECT json_group_array(json_array(
        s.name, lower(c.name), c.pk, c.hidden, i.cid, i.desc, upper(i.coll)))
    FROM sqlite_schema s
    LEFT JOIN pragma_table_xinfo(s.name) c
    LEFT JOIN pragma_index_xinfo(s.name) i ON i.key AND coalesce(c.cid, 0) = 0";

impl AlterColumn {
    /// Runs the statement atomically in the connection's write transaction.
    ///
    /// # Errors
    /// Returns an error if the definition is invalid, changes the storage layout, or is violated by
    /// an existing row.
    pub fn run(&self, connection: &Connection, hooks: &HookState) -> Result<(), Failure> {
        let schema = memory::limited(|| self.new_schema(connection))?;
        connection.execute_batch("SAVEPOINT alter_column")?;
        let apply = || self.apply(connection, hooks, &schema);
        let result = without(connection, SQLITE_DBCONFIG_ENABLE_TRIGGER, apply);
        let result = result.and_then(|()| hooks.for_client(|| self.verify(connection)));
        let ended = connection.execute_batch(match result {
            Ok(()) => "RELEASE alter_column",
            Err(_) => "ROLLBACK TO alter_column; RELEASE alter_column",
        });
        result.and(
            ended
                .inspect_err(|_| roll_back(connection))
                .map_err(Failure::from),
        )
    }

    /// Returns the table's validated new `CREATE TABLE` statement.
    fn new_schema(&self, connection: &Connection) -> Result<String, Failure> {
        let Self { table, column, .. } = self;
        let find = "SELECT sql FROM sqlite_schema
            WHERE type = 'table' AND rootpage > 0 AND name = ? COLLATE NOCASE";
        let old = connection.query_row(find, [table], |row| row.get::<_, String>(0));
        let old = old
            .optional()?
            .ok_or_else(|| error(format!("no such table: {table}")))?;
        let new = self.replace_definition(&old);
        let new = new.ok_or_else(|| error(format!("no such column: {column}")))?;
        let scratch = || sandbox::open_internal(Path::new(":memory:"), || false);
        let strict = scratch()?;
        sandbox::reject_double_quoted_strings(&strict)?;
        if layout(&scratch()?, &old)? != layout(&strict, &new)? {
            return Err(error(format!(
                "cannot change the name, PRIMARY KEY, UNIQUE or GENERATED clause of column \
                 {column}; copy the rows to a new table instead"
            )));
        }
        Ok(new)
    }

    fn replace_definition(&self, schema: &str) -> Option<String> {
        let mut tokens = Tokens(schema);
        tokens.find(|token| *token == "(")?;
        loop {
            let old = tokens.list_item();
            if Tokens(old).identifier()?.eq_ignore_ascii_case(&self.column) {
                let before = schema.strip_suffix(tokens.0)?.strip_suffix(old)?;
                return Some([before, &self.definition, tokens.0].concat());
            }
            tokens.require(",")?;
        }
    }

    fn apply(
        &self,
        connection: &Connection,
        hooks: &HookState,
        schema: &str,
    ) -> Result<(), Failure> {
        let [table, column] = [&self.table, &self.column].map(|name| escape_double_quote(name));
        let rewrite = format!(r#"UPDATE OR ABORT "{table}" SET "{column}" = "{column}""#);
        let run_as_client =
            |sql: &str| hooks.in_transaction(connection, || connection.execute_batch(sql));
        // Rows that predate an `ADD COLUMN` store no value, so they would take on the new default.
        run_as_client(&rewrite)?;
        // Every conversion changes the type of a value.
        let types = format!(
            r#"SELECT json_group_object(type, count) FROM
                (SELECT typeof("{column}") AS type, count(*) AS count FROM "{table}" GROUP BY 1)"#
        );
        let types = || hooks.for_client(|| connection.query_row(&types, [], |row| row.get(0)));
        let before: String = types()?;
        let write = || self.write_schema(connection, schema);
        without(connection, SQLITE_DBCONFIG_DEFENSIVE, write)?;
        // Indexes depend on the column's type and collation.
        run_as_client(&format!(r#"REINDEX main."{table}"; {rewrite}"#))?;
        if types()? != before {
            return Err(error(format!(
                "cannot change the type of column {}, because that would convert existing values; \
                 copy the rows to a new table instead",
                self.column
            )));
        }
        Ok(())
    }

    /// Finds values that the update did not convert, such as the keys of a `WITHOUT ROWID` table.
    fn verify(&self, connection: &Connection) -> Result<(), Failure> {
        let check = format!(
            r#"PRAGMA integrity_check("{}")"#,
            escape_double_quote(&self.table)
        );
        match connection
            .query_row(&check, [], |row| row.get::<_, String>(0))?
            .as_str()
        {
            "ok" => Ok(()),
            reason => Err(error(format!("cannot convert the rows: {reason}"))),
        }
    }

    fn write_schema(&self, connection: &Connection, schema: &str) -> rusqlite::Result<()> {
        let version: i32 = connection.query_row("PRAGMA schema_version", [], |row| row.get(0))?;
        connection.pragma_update(None, "schema_version", version.wrapping_add(1))?;
        connection.execute_batch("PRAGMA writable_schema = ON")?;
        let update =
            "UPDATE sqlite_schema SET sql = ? WHERE type = 'table' AND name = ? COLLATE NOCASE";
        let updated = connection.execute(update, [schema, &self.table]);
        updated.and(connection.execute_batch("PRAGMA writable_schema = RESET"))
    }
}

fn error(message: String) -> Failure {
    Failure::new(codes::SQLITE_UNKNOWN, message)
}

/// Creates a table in a scratch database, which validates the statement, and returns its layout.
fn layout(scratch: &Connection, schema: &str) -> rusqlite::Result<String> {
    // The schema of an uploaded file may contain further statements, which must not be prepared.
    let create = Batch::new(scratch, schema).next()?;
    create.ok_or(rusqlite::Error::Empty)?.execute([])?;
    scratch.query_row(LAYOUT, [], |row| row.get(0))
}

/// Disables a connection setting while `work` runs.
fn without<E: From<rusqlite::Error>>(
    connection: &Connection,
    setting: DbConfig,
    work: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    connection.set_db_config(setting, false)?;
    let result = work();
    connection.set_db_config(setting, true)?;
    result
}
