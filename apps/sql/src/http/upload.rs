//! Replaces a database with a plain SQLite file. The file is fully validated before anything
//! changes.

use std::path::Path;
use std::sync::Arc;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, OptionalExtension};
use tempfile::NamedTempFile;

use crate::codes;
use crate::failure::Failure;
use crate::files::database::Database;
use crate::files::header;
use crate::files::pages::{PAGE_BYTES, count};
use crate::service::Service;
use crate::statements::client::Caller;
use crate::statements::replacement::{Base, Replacement};
use crate::statements::{memory, sandbox};

/// Replaces a database with `file` on all replicas. Validation stops if the caller disconnects.
///
/// # Errors
/// Returns an error if the file is corrupt or unusable, or the commit fails.
pub fn replace(
    service: &Service,
    database: &Arc<Database>,
    file: NamedTempFile,
    caller: Caller,
) -> Result<(), Failure> {
    service.disk.admit()?;
    let state = service.state();
    let directory = state.databases.directory();
    let replacement = memory::limited(|| normalize_page_size(file, directory, caller.clone()))?;
    if replacement.count > service.record(database)?.settings.max_count() {
        let text = "file exceeds this database's size limit";
        return Err(Failure::new(codes::SQLITE_FULL, text));
    }
    if caller.strong_count() == 0 {
        // SQLite may report a file as intact if the integrity check was interrupted.
        return Err(Failure::new(codes::SQLITE_INTERRUPT, "client disconnected"));
    }
    header::check(&replacement.first).map_err(unusable)?;
    let open = database.open()?;
    replacement.commit(service, database, Base::acquire(service, &open)?)
}

/// Validates a file, and converts it if it has a different page size than replicas use.
fn normalize_page_size(
    file: NamedTempFile,
    directory: &Path,
    caller: Caller,
) -> Result<Replacement, Failure> {
    let connection = open(file.path(), caller)?;
    check(&connection)?;
    let size: u32 = connection.query_row("PRAGMA page_size", [], |row| row.get(0))?;
    if size as usize == PAGE_BYTES {
        Replacement::new(file, count(&connection)?)
    } else {
        Replacement::compact(&connection, directory)
    }
}

/// Opens a file in a sandbox, because the integrity check runs SQL from the file's schema. That SQL
/// includes constraints and any views that virtual tables read.
fn open(path: &Path, caller: Caller) -> rusqlite::Result<Connection> {
    let connection = sandbox::open_internal(path, move || caller.strong_count() == 0)?;
    // SQLite does not call the authorizer for functions in constraints. With this setting, SQLite
    // allows only functions marked as innocuous in constraints.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false)?;
    Ok(connection)
}

fn check(file: &Connection) -> Result<(), Failure> {
    if !has_unicode_schema(file)? {
        return Err(unusable("its schema contains invalid Unicode"));
    }
    // Compiling the constraints rejects denied functions in them.
    file.prepare("PRAGMA quick_check(1)")?;
    // Only the structure of the file counts, which SQLite checks first. Committed rows can violate
    // a constraint that depends on the time, or be missing from a full-text index.
    file.pragma_update(None, "ignore_check_constraints", true)?;
    let state: String = file.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
    if state.starts_with("*** in database") {
        let text = format!("the file is corrupt: {state}");
        return Err(Failure::new(codes::SQLITE_CORRUPT, text));
    }
    if count(file)? == 0 {
        // SQLite would treat the file as a database without tables.
        return Err(unusable("it is empty"));
    }
    // A table with this name would shadow the virtual table that replicas use for page access.
    let shadow = file.query_row("PRAGMA table_list(sqlite_dbpage)", [], |_| Ok(()));
    match shadow.optional()? {
        Some(()) => Err(unusable("it has a table named `sqlite_dbpage`")),
        None => Ok(()),
    }
}

/// Returns whether the schema is valid UTF-8. This check is needed because `rusqlite` panics if a
/// name or type is not valid UTF-8.
fn has_unicode_schema(file: &Connection) -> rusqlite::Result<bool> {
    let mut texts =
        file.prepare("SELECT concat_ws(' ', name, tbl_name, sql) FROM sqlite_schema")?;
    let mut texts = texts.raw_query();
    while let Some(text) = texts.next()? {
        if text.get_ref(0)?.as_str().is_err() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn unusable(reason: &str) -> Failure {
    let text = format!("cannot import the file: {reason}");
    Failure::invalid(text)
}
